package daemonset

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/spec/podspec"
)

// setContainerStatuses derives the container statuses from s. A Status has only the sum of all restarts, which is attributed to the first
// main container or to the running init container, so that kubectl's columns and sums include it.
func (b *Blueprint) setContainerStatuses(s Status, status *corev1.PodStatus) {
	spec := &b.pod.Spec
	status.InitContainerStatuses = b.containerStatuses(s, spec.InitContainers, 0, b.initState)
	status.ContainerStatuses = b.containerStatuses(s, spec.Containers, len(spec.InitContainers), b.mainState)
	list := status.ContainerStatuses
	if !b.isInitialized(s) {
		list = status.InitContainerStatuses[slices.IndexFunc(spec.InitContainers, b.notReady(s)):]
	}
	if len(list) == 0 {
		return
	}
	list[0].RestartCount = s.Restarts
	if !s.LastRestart.IsZero() {
		list[0].LastTerminationState.Terminated = &corev1.ContainerStateTerminated{
			FinishedAt: metav1.NewTime(s.LastRestart), Message: "the exit code is unknown here; only the pod's own host has it",
		}
	}
}

// containerStatuses returns the statuses of a list of containers. offset is the first one's bit in Status.ReadyContainers.
func (b *Blueprint) containerStatuses(
	s Status, specs []corev1.Container, offset int, state func(s Status, i int, ready bool) corev1.ContainerState,
) []corev1.ContainerStatus {
	if len(specs) == 0 {
		return nil
	}
	list := make([]corev1.ContainerStatus, len(specs))
	for i := range list {
		c := &list[i]
		c.Name, c.Image = specs[i].Name, specs[i].Image
		c.Ready = s.readyContainer(offset + i)
		c.State = state(s, i, c.Ready)
		started := c.State.Running != nil
		c.Started = &started
	}
	return list
}

func (s Status) readyContainer(i int) bool {
	hasReadyBit := i < 16 && s.ReadyContainers>>i&1 == 1
	return s.Ready || hasReadyBit
}

func (b *Blueprint) mainState(s Status, i int, ready bool) corev1.ContainerState {
	switch {
	case b.isFinishedJob(s):
		return b.finishedState(s, i)
	case !b.isInitialized(s):
		return waitingState(CodePodInitializing.String())
	case ready, s.Phase == corev1.PodRunning && !s.Code.isContainerReason():
		return s.runningState()
	}
	return waitingState(b.waitingReason(s))
}

// initState returns the state of an init container or a sidecar.
func (b *Blueprint) initState(s Status, i int, ready bool) corev1.ContainerState {
	sidecar := podspec.IsSidecar(&b.pod.Spec.InitContainers[i])
	letsPodProceed := ready || b.isInitialized(s) // a sidecar has started, or an init container has completed
	switch {
	case letsPodProceed && sidecar && !b.isFinishedJob(s):
		return s.runningState()
	case letsPodProceed:
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Reason: CodeCompleted.String()}}
	case slices.IndexFunc(b.pod.Spec.InitContainers, b.notReady(s)) != i, s.Code == CodePodInitializing:
		return waitingState(CodePodInitializing.String())
	}
	return waitingState(b.waitingReason(s))
}

// notReady returns a predicate for init containers that are not ready. It must be called for the containers in order.
func (b *Blueprint) notReady(s Status) func(corev1.Container) bool {
	i := -1
	return func(corev1.Container) bool {
		i++
		return !s.readyContainer(i)
	}
}

// isInitialized reports whether all init containers are done, as far as the status shows it.
func (b *Blueprint) isInitialized(s Status) bool {
	return s.Phase != corev1.PodPending || !slices.ContainsFunc(b.pod.Spec.InitContainers, b.notReady(s))
}

// longLived returns the containers that count for a pod's readiness.
func (b *Blueprint) longLived(status *corev1.PodStatus) []corev1.ContainerStatus {
	var list []corev1.ContainerStatus
	for i, c := range status.InitContainerStatuses {
		if podspec.IsSidecar(&b.pod.Spec.InitContainers[i]) {
			list = append(list, c)
		}
	}
	return append(list, status.ContainerStatuses...)
}

func waitingState(reason string) corev1.ContainerState {
	return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}}
}

func (s Status) runningState() corev1.ContainerState {
	return corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(s.startedBy())}}
}

// startedBy returns a time by which a running container had started. The status does not have the exact time.
func (s Status) startedBy() time.Time {
	if s.LastRestart.After(s.Created) {
		return s.LastRestart
	}
	return s.Created
}

// waitingReason returns why a container does not run, as kubectl shows it.
func (b *Blueprint) waitingReason(s Status) string {
	switch {
	case s.Code.isContainerReason():
		return s.Code.String()
	case s.Code == CodeOther && s.Detail != "" && !strings.ContainsAny(s.Detail, " :"):
		return s.Detail
	}
	if len(b.pod.Spec.InitContainers) > 0 {
		return CodePodInitializing.String()
	}
	return CodeContainerCreating.String()
}
