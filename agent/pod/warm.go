package pod

import (
	"errors"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/runtime"
)

// Stage limits how far a worker may start its pod. A pod moves from StageImages to StagePrepared to StageRun, and never back.
type Stage int

const (
	// StageRun: the pod may run.
	StageRun Stage = iota
	// StageImages: only the pod's images are pulled. Config.Prefetch limits how many at a time on this host.
	StageImages
	// StagePrepared: the pod is a warm pod. Everything that does not conflict with the old pod is created, but nothing is started and host
	// ports are not published. With init containers only the first is created, because later containers may mount files that it creates.
	// They get a trial instead. Host paths are neither created nor mounted (see mountsLate).
	StagePrepared
)

// Prepare moves a pod from StageImages to StagePrepared.
func (w *Worker) Prepare() {
	w.retractPulled()
	w.post(func(m *machine, _ time.Time) {
		if m.stage == StageImages {
			m.stage = StagePrepared
		}
	})
	w.exec.images.expeditePulls()
}

// Release lets a warm pod run after the pod that it replaces has stopped. Missing parts are created at once, as for any new pod.
func (w *Worker) Release() {
	w.post(func(m *machine, now time.Time) {
		if m.stage != StageRun && w.pod.Spec.HostNetwork && m.sandbox.state == stepDone {
			m.ips = w.cfg.Host().IPs
		}
		m.podReleased(now)
	})
	w.exec.images.expeditePulls()
}

// podReleased handles Release.
func (m *machine) podReleased(now time.Time) {
	if m.stage == StageRun || m.stop != nil {
		return
	}
	if m.stage == StagePrepared && m.sandbox.state != stepPending && hasHostPorts(m.pod) {
		m.ports = step{} // it was set up without them
	}
	m.stage, m.startTime = StageRun, now
	for _, r := range m.allRetries() {
		r.at, r.awaitsContainerd = time.Time{}, false
	}
}

// hasHostPorts reports whether the pod publishes host ports, which only one pod of a host can do.
func hasHostPorts(pod *corev1.Pod) bool { return len(podConfig(pod, Host{}).Ports) > 0 }

// warmProgress reports whether everything exists that can be created before the pod may run. If not, trouble is the error that
// prevents it, as "CamelCaseReason: message", or "" if it is still in progress.
func (m *machine) warmProgress() (prepared bool, trouble string) {
	if m.disconnected {
		return false, formatTrouble("", runtime.ErrUnavailable)
	}
	if i := slices.IndexFunc(m.slow, func(s slowAction) bool { return s.overdue }); i >= 0 {
		return false, "CreateContainerError: " + m.slow[i].message
	}
	prepared = true
	for _, key := range m.allImages() {
		if i := m.images[key]; i.state != stepDone {
			if i.err != nil {
				return false, formatTrouble(imageFailure(i.err), i.err)
			}
			prepared = false
		}
	}
	if m.stage == StageImages {
		return prepared, ""
	}
	for _, s := range []struct {
		step   *step
		reason string
	}{{&m.sandbox, reasons.FailedCreatePodSandBox}, {&m.volumes, reasons.FailedMount}} {
		if s.step.state != stepDone && s.step.err != nil {
			return false, formatTrouble(s.reason, s.step.err)
		}
		prepared = prepared && s.step.state == stepDone
	}
	if m.refresh.err != nil { // a ConfigMap or Secret was deleted
		return false, formatTrouble(reasons.FailedMount, m.refresh.err)
	}
	for _, c := range m.containers {
		switch {
		case c.state == created && !c.needsInspect && !c.inspecting, m.isTried(c):
			continue
		case c.create.awaitsContainerd:
			return false, formatTrouble("", runtime.ErrUnavailable)
		case c.failure != nil:
			return false, c.failure.reason + ": " + c.failure.message
		}
		prepared = false
	}
	return prepared, ""
}

// formatTrouble returns "reason: err", or a fixed text if containerd is unavailable.
func formatTrouble(reason string, err error) string {
	if errors.Is(err, runtime.ErrUnavailable) {
		return reasons.ContainerdUnavailable + ": containerd does not answer"
	}
	return reason + ": " + err.Error()
}

// publishWarm reports the progress of a pod that may not run yet. Its events are held back until it may run, because users do not see the
// pod before. Warnings about failures are dropped: OnPrepared reports the error instead.
func (p *publisher) publishWarm(m *machine) {
	m.events = slices.DeleteFunc(m.events, func(n kubeEvent) bool {
		return n.kind != corev1.EventTypeNormal && n.reason != reasons.DNSConfigForming && n.reason != reasons.LimitLeftOut
	})
	m.events = slices.Compact(m.events) // every try to pull an image adds the same events
	if m.stop != nil {
		return
	}
	prepared, trouble := m.warmProgress()
	p.published = true
	p.worker.reported.Lock()
	defer p.worker.reported.Unlock()
	p.worker.reportPrepared(m.stage, prepared, trouble)
}

// preparedReport is what OnPrepared has last been told. A report of StageImages must not count for StagePrepared: the old pod would be
// stopped for a new pod of which only the images exist.
type preparedReport struct {
	sync.Mutex
	isSent   bool
	prepared bool
	trouble  string
	stage    Stage
	// needsMore is set by Prepare, before the worker's goroutine has left StageImages.
	needsMore bool
}

// reportPrepared calls OnPrepared if the progress has changed. The caller holds the lock of w.reported.
func (w *Worker) reportPrepared(stage Stage, prepared bool, trouble string) {
	last := &w.reported
	if stage == StageImages && last.needsMore {
		prepared = false
	}
	isNews := !last.isSent || prepared != last.prepared || trouble != last.trouble
	last.isSent, last.stage = true, stage
	last.prepared, last.trouble = prepared, trouble
	if isNews && w.cfg.OnPrepared != nil {
		w.cfg.OnPrepared(string(w.pod.UID), prepared, trouble)
	}
}

// retractPulled withdraws the report that a pod in StageImages is prepared.
func (w *Worker) retractPulled() {
	last := &w.reported
	last.Lock()
	defer last.Unlock()
	last.needsMore = true
	if last.isSent {
		w.reportPrepared(last.stage, last.prepared, last.trouble)
	}
}
