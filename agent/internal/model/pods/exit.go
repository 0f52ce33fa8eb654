package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/podspec"
)

// lastExit returns the pod's eviction or the latest exit of a container, and when a container was last lost, as in a reboot. The end of an
// init container that has completed is no exit, nor is that of a pod that picket stops.
func (h *Pod) lastExit() (exit trial.Exit, lost time.Time) {
	if e := h.Evicted; e != nil {
		return trial.Exit{Cause: trial.Cause{Reason: trial.Evicted}, Started: h.Pod.CreationTimestamp.Time, At: e.At}, lost
	}
	for i, c := range ContainerStatuses(h.Pod) {
		for _, t := range []*corev1.ContainerStateTerminated{c.LastTerminationState.Terminated, c.State.Terminated} {
			switch {
			case t == nil || h.Stop != nil:
			case t.Reason == reasons.Unknown:
				lost = instant.Max(lost, t.FinishedAt.Time)
			case t.ExitCode == 0 && isPlainInit(h.Pod, i):
			case t.FinishedAt.After(exit.At):
				exit = trial.Exit{Cause: trial.Cause{Reason: trial.Exited, ExitCode: uint8(t.ExitCode)}, Started: t.StartedAt.Time, At: t.FinishedAt.Time}
				exit.ByProbe = h.Worker != nil && h.Worker.FailedLiveness(t.ContainerID)
				if t.Reason == reasons.OOMKilled {
					exit.Reason = trial.OOMKilled
				}
			}
		}
	}
	return exit, lost
}

// isPlainInit reports whether the pod's container i, counted as by ContainerStatuses, is an init container that is no sidecar.
func isPlainInit(p *corev1.Pod, i int) bool {
	return i < len(p.Spec.InitContainers) && !podspec.IsSidecar(&p.Spec.InitContainers[i])
}
