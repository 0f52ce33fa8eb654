package pod

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/podspec"
)

// A warm pod may wait long for its host's turn. If a host path, a device or a seccomp profile disappears meanwhile, the pod must no longer
// count as prepared.

// recheckInterval is the time between two checks of the host for a warm pod.
const recheckInterval = 5 * time.Second

// usesHostFiles reports whether a pod has a host path, a device or a seccomp profile of the host.
func usesHostFiles(pod *corev1.Pod) bool {
	isLocal := func(p *corev1.SeccompProfile) bool { return p != nil && p.Type == corev1.SeccompProfileTypeLocalhost }
	hasLocalProfile := func(c corev1.Container) bool {
		return c.SecurityContext != nil && isLocal(c.SecurityContext.SeccompProfile)
	}
	switch shared := pod.Spec.SecurityContext; {
	case pod.Annotations[dockerlike.AnnotationDevices] != "", shared != nil && isLocal(shared.SeccompProfile):
		return true
	case slices.ContainsFunc(podspec.Containers(&pod.Spec), hasLocalProfile):
		return true
	}
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.HostPath != nil })
}

// recheckHost begins the next check of the host for a warm pod, if it is due.
func (n *stepper) recheckHost() {
	isWaiting := n.stage == StagePrepared && n.volumes.state == stepDone
	if isWaiting && usesHostFiles(n.pod) && n.tryBegin(&n.recheck) {
		n.addAction(action{kind: actionRecheckHost, reason: "the pod waits for its turn"})
	}
}

// recheckHostPaths repeats the checks of mountAhead.
func (x *executor) recheckHostPaths(ctx context.Context) error {
	v := x.newVolumes(nil)
	return v.forEach(ctx, func(volume *corev1.Volume) error {
		if volume.HostPath == nil {
			return nil
		}
		return checkHostPathAhead(v.hostPathOf(volume), x.oldPodWrites)
	})
}

// hostRechecked handles the result of actionRecheckHost. outdated lists the containers whose inputs have changed.
func (m *machine) hostRechecked(outdated []*container, err error, now time.Time) {
	m.scheduleRecheck(now)
	if m.stage != StagePrepared || m.stop != nil {
		return
	}
	m.discardOutdated(outdated)
	if err != nil && m.refresh.state != stepRunning { // only one action may write the volumes; the next check finds the error again
		m.volumes.fail(now, mountDelays, err)
	}
}

func (m *machine) scheduleRecheck(now time.Time) {
	m.recheck = step{retry: retry{at: now.Add(recheckInterval)}}
}
