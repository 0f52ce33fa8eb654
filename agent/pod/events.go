package pod

import (
	"context"
	"errors"
	"math"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/runtime"
)

// The machine has one method per event. An event that arrives late or twice is ignored.

// imageEnsured handles the result of actionEnsureImage.
func (m *machine) imageEnsured(key imageKey, img runtime.Image, err error, now time.Time) {
	i := m.images[key]
	if i == nil || i.state != stepRunning {
		return
	}
	if err == nil {
		i.succeed()
		i.Image, i.reason, i.message = img, "", ""
		m.reportPulled(key, img, now.Sub(i.since))
		return
	}
	i.fail(now, pullDelays, err)
	if errors.Is(err, runtime.ErrUnavailable) || m.stop != nil {
		return
	}
	i.reason, i.message = imageFailure(err), err.Error()
	m.report(corev1.EventTypeWarning, reasons.Failed, "Failed to pull image %q: %v", key.Ref, err)
	m.report(corev1.EventTypeWarning, reasons.Failed, "Error: %s", i.reason)
}

func imageFailure(err error) string {
	switch {
	case errors.Is(err, runtime.ErrInvalidImageName):
		return reasons.InvalidImageName
	case errors.Is(err, runtime.ErrImageNeverPull):
		return reasons.ErrImageNeverPull
	}
	return reasons.ErrImagePull
}

func (m *machine) reportPulled(key imageKey, img runtime.Image, took time.Duration) {
	if img.Pulled {
		m.report(corev1.EventTypeNormal, reasons.Pulled, "Successfully pulled image %q in %s", key.Ref, took.Round(time.Millisecond))
	} else {
		m.report(corev1.EventTypeNormal, reasons.Pulled, "Container image %q already present on machine", key.Ref)
	}
	if img.Warning != "" {
		m.report(corev1.EventTypeWarning, reasons.RegistryUnreachable, "%s", img.Warning)
	}
}

// podSetUp handles the result of actionSetUpPod.
func (m *machine) podSetUp(ips []string, err error, now time.Time) {
	if m.sandbox.state != stepRunning {
		return
	}
	if err == nil {
		m.sandbox.succeed()
		m.ips = ips
		return
	}
	if errors.Is(err, runtime.ErrNetworkNotReady) {
		if m.sandbox.err == nil || m.sandbox.err.Error() != err.Error() || m.sandbox.retry.failures%notReadyReportTries == 0 {
			m.reportFailure(err, reasons.NetworkNotReady, "")
		}
		m.sandbox.fail(now, networkNotReadyDelays, err)
		return
	}
	delays := podDelays
	if errors.Is(err, runtime.ErrNetworkPlugin) {
		delays = networkPluginDelays
	}
	m.sandbox.fail(now, delays, err)
	m.reportFailure(err, reasons.FailedCreatePodSandBox, "Failed to create pod sandbox: ")
}

// portsPublished handles the result of actionPublishPorts.
func (m *machine) portsPublished(err error, now time.Time) {
	if m.ports.state != stepRunning {
		return
	}
	if err == nil {
		m.ports.succeed()
		return
	}
	m.ports.fail(now, podDelays, err)
	m.reportFailure(err, reasons.FailedCreatePodSandBox, "Failed to publish the pod's ports: ")
}

// volumesMounted handles the result of actionMountVolumes.
func (m *machine) volumesMounted(err error, now time.Time) {
	if m.volumes.state != stepRunning {
		return
	}
	if err == nil {
		m.volumes.succeed()
		m.scheduleRecheck(now)
		return
	}
	if errors.Is(err, runtime.ErrNotFound) { // an image of the pod was removed
		for _, key := range volumeImages(m.pod) {
			m.images[key].step = step{}
		}
	}
	m.volumes.fail(now, mountDelays, err)
	m.reportFailure(err, reasons.FailedMount, "")
}

// volumesRemounted handles the result of actionRemountVolumes.
func (m *machine) volumesRemounted(err error, now time.Time) {
	if err == nil {
		m.remount.succeed()
		return
	}
	m.remount.fail(now, mountDelays, err)
	m.reportFailure(err, reasons.FailedMount, "")
}

// volumesRefreshed handles the result of actionRefreshVolumes. A volume that cannot be refreshed keeps its old content.
func (m *machine) volumesRefreshed(err error, now time.Time) {
	if m.refresh.state != stepRunning {
		return
	}
	if err == nil {
		m.refresh.succeed()
		return
	}
	m.needsRefresh = true
	m.refresh.fail(now, mountDelays, err)
	m.reportFailure(err, reasons.FailedMount, "")
}

func (m *machine) reportFailure(err error, reason, prefix string) {
	if m.stop == nil && !errors.Is(err, runtime.ErrUnavailable) && !errors.Is(err, context.Canceled) {
		m.report(corev1.EventTypeWarning, reason, "%s%v", prefix, err)
	}
}

// objectsChanged handles a ConfigMap or Secret that was created, changed or deleted. outdated lists the containers that were created
// with the old content and have not been started: they are created again.
func (m *machine) objectsChanged(outdated []*container) {
	m.discardOutdated(outdated)
	m.volumes.retry.at, m.remount.retry.at = time.Time{}, time.Time{}
	if hasLiveVolumes(m.pod) {
		m.needsRefresh, m.refresh.retry.at = true, time.Time{}
	}
	for _, c := range m.containers {
		if c.failure != nil && c.failure.reason == reasons.CreateContainerConfigError {
			c.create.at = time.Time{}
		}
	}
}

// discardOutdated has containers of a warm pod created or tried again.
func (m *machine) discardOutdated(outdated []*container) {
	for _, c := range outdated {
		c.trialPassed = false
		if c.state == created {
			m.recreateContainer(c)
		}
	}
}

// stopRequested begins to stop the pod. A second call can only make the deadline earlier.
func (m *machine) stopRequested(s Stop) {
	if m.stop == nil {
		m.stop = &s
		return
	}
	m.stop.Deadline = instant.Min(m.stop.Deadline, s.Deadline)
	m.stop.NotBefore = instant.Min(m.stop.NotBefore, s.NotBefore)
}

// portsUnpublished handles the result of actionUnpublishPorts.
func (m *machine) portsUnpublished(err error, now time.Time) {
	m.finishTeardownStep(&m.unpublish, err, now)
}

// tornDown handles the result of actionTearDownPod.
func (m *machine) tornDown(err error, now time.Time) { m.finishTeardownStep(&m.tearDown, err, now) }

// cleanedUp handles the result of actionCleanUp, the last step of a pod's removal.
func (m *machine) cleanedUp(err error, now time.Time) { m.finishTeardownStep(&m.cleanUp, err, now) }

func (m *machine) finishTeardownStep(s *step, err error, now time.Time) {
	if err == nil || errors.Is(err, runtime.ErrNotFound) {
		s.succeed()
		return
	}
	s.fail(now, podDelays, err)
	if !s.retry.awaitsContainerd {
		m.report(corev1.EventTypeWarning, reasons.FailedKillPod, "error killing pod: %v", err)
	}
}

// containerdConnected retries the actions that waited for containerd, and has running containers inspected.
func (m *machine) containerdConnected() {
	m.disconnected = false
	for _, r := range m.allRetries() {
		r.resumeAfterReconnect()
	}
	for _, c := range m.containers {
		if c.state == running || (c.state == created && m.stage != StageRun) {
			c.needsInspect = true
		}
	}
}

// allRetries lists the retries that may be waiting for containerd.
func (m *machine) allRetries() []*retry {
	all := []*retry{&m.sandbox.retry, &m.ports.retry, &m.volumes.retry, &m.unpublish.retry, &m.tearDown.retry}
	for _, i := range m.images {
		all = append(all, &i.retry)
	}
	for _, r := range m.removals {
		all = append(all, &r.retry)
	}
	for _, c := range m.containers {
		all = append(all, &c.create, &c.inspectRetry)
		if c.kill != nil {
			all = append(all, &c.kill.retry)
		}
	}
	return all
}

// formatPod returns the kubelet's name of a pod in messages.
func formatPod(pod *corev1.Pod) string {
	return pod.Name + "_" + pod.Namespace + "(" + string(pod.UID) + ")"
}

// gracePeriod returns the pod's terminationGracePeriodSeconds, or Kubernetes' default.
func gracePeriod(pod *corev1.Pod) time.Duration {
	return Grace(ptr.Deref(pod.Spec.TerminationGracePeriodSeconds, corev1.DefaultTerminationGracePeriodSeconds))
}

// Grace converts a grace period in seconds to a Duration, saturating at the maximum Duration.
func Grace(seconds int64) time.Duration {
	return time.Duration(min(seconds, int64(math.MaxInt64/time.Second))) * time.Second
}
