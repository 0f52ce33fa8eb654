package daemonset

import (
	"cmp"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/trial"
)

// This file derives the cause of a failed update.

// FirstFailed returns the status of the host that has been stuck for the longest time or, if there is none, of the first host that cannot
// create its next pod. A host that blames the revision precedes a host that has seen an outage.
func FirstFailed(ds *appsv1.DaemonSet, statuses []Status) (first Status, found bool) {
	for _, matches := range []func(*Status) bool{
		func(s *Status) bool { return isStuck(ds, s) && s.allowsRollback() },
		func(s *Status) bool { return isStuck(ds, s) },
		func(s *Status) bool { return s.Code == CodeAside && !isBehind(ds, s) && s.Silent == "" },
	} {
		for i := range statuses {
			s := &statuses[i]
			if !matches(s) {
				continue
			}
			isStuckLonger := s.Stuck && s.Since.Before(first.Since)
			if !found || isStuckLonger {
				first, found = *s, true
			}
		}
		if found {
			break
		}
	}
	return first, found
}

// describeCrash returns how the host that has been stuck for the longest time has failed, if a container has exited; otherwise "".
func describeCrash(ds *appsv1.DaemonSet, statuses []Status) string {
	switch first, _ := FirstFailed(ds, statuses); {
	case first.Code == CodeProbe:
		// The container runs, so an earlier exit is not the cause.
	case first.Trial.Cause.Reason == trial.OOMKilled:
		return "a container of the new pod ran out of memory"
	case first.Trial.Cause.Reason == trial.Exited:
		return "a container of the new pod crashed"
	}
	return ""
}

// CauseOfStatus returns the cause of a host's failure, as far as its status shows it.
func CauseOfStatus(ds *appsv1.DaemonSet, s Status) failure.Cause {
	c := failure.Cause{Reason: reasons.NotReady}
	if s.HasPod && s.Updated {
		c.Pod = PodName(ds.Name, s.PodUID)
	}
	switch last := s.Trial.Cause; {
	case s.Code == CodeCutOff:
		c.Reason = reasons.CutOff
	case s.Code == CodeAside:
		c.Reason = CauseOfTrouble(s.Detail).Reason
	case s.Code.isCreationError():
		c.Reason = CauseOfTrouble(s.Code.String()).Reason
	case last.Reason == trial.Evicted:
		c.Reason = reasons.Evicted
	case last.Reason == trial.Exited:
		c.Reason = failure.Exited
		c.SetExit(int32(last.ExitCode))
	case last.Reason == trial.OOMKilled:
		c.Reason = CodeOOMKilled.String()
		c.SetExit(int32(last.ExitCode))
	}
	return c
}

// CauseOfTrouble returns the cause for a value of Warm.Trouble or Pod.Reason.
func CauseOfTrouble(trouble string) failure.Cause {
	reason, message, _ := strings.Cut(trouble, ": ")
	if reason == CodeImagePullBackOff.String() { // the two alternate
		reason = CodeErrImagePull.String()
	}
	return failure.Cause{Reason: reason, Message: message}
}

// CauseOfPod returns the cause that a pod shows on its own host, whose status is s. It has no reason if nothing has gone wrong with the pod.
func CauseOfPod(ds *appsv1.DaemonSet, s Status, p *corev1.Pod, now time.Time) failure.Cause {
	c := failure.Cause{Reason: p.Status.Reason, Message: p.Status.Message} // an eviction
	if c.Reason == "" {
		c = containerCause(ds, s, p, now)
	}
	if c.Reason == "" && s.cannotSetUpPod() {
		c = failure.Cause{Reason: reasons.ContainerCreating, Message: p.Status.Message}
	}
	c.Pod = p.Name
	return c
}

// cannotSetUpPod reports whether no container of the host's pod has started, because its network, its ports or its volumes fail.
func (s *Status) cannotSetUpPod() bool {
	return s.Code == CodeOther && s.Phase == corev1.PodPending && s.Trial.Cause.Reason == trial.None
}

func containerCause(ds *appsv1.DaemonSet, s Status, p *corev1.Pod, now time.Time) (c failure.Cause) {
	var last *corev1.ContainerStateTerminated
	var unready failure.Cause
	for _, status := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		running, waiting := status.State.Running, status.State.Waiting
		exit := cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
		code, _ := codeOf(ptr.Deref(waiting, corev1.ContainerStateWaiting{}).Reason)
		failedToStart := exit != nil && exit.Reason == CodeStartError.String()
		switch {
		case code.isCreationError() && !failedToStart:
			c = CauseOfTrouble(waiting.Reason + ": " + waiting.Message)
			c.Container = status.Name
			return c
		case status.Ready && running == nil: // an init container that has completed
			continue
		case !status.Ready && running != nil && unready.Reason == "":
			unready = failure.Cause{Reason: reasons.NotReady, Container: status.Name, Message: p.Status.Message}
			if now.Sub(running.StartedAt.Time) >= progressDeadline(ds)/2 {
				continue // an earlier exit does not explain that
			}
		}
		if exit == nil {
			continue
		}
		if exit.Reason == reasons.Unknown && s.Trial.Cause.Reason != trial.None {
			return CauseOfStatus(ds, s) // a reboot is no cause, and has replaced the container's last state
		}
		if last == nil || exit.FinishedAt.After(last.FinishedAt.Time) {
			last = exit
			c = exitCause(status.Name, exit)
		}
	}
	if s.Trial.Cause.Reason == trial.NotReady {
		unready.Reason = reasons.NotReady // the pod may be ready again
		return unready
	}
	if last == nil {
		return unready
	}
	return c
}

// isCreationError reports whether the code is an error of a waiting container that is not the container's own exit.
func (c Code) isCreationError() bool { return c > CodeCrashLoopBackOff && c < CodeCompleted }

// exitCause omits the termination message, which may be a part of the log.
func exitCause(container string, exit *corev1.ContainerStateTerminated) failure.Cause {
	c := failure.Cause{Reason: exit.Reason, Container: container}
	switch code, _ := codeOf(exit.Reason); code {
	case CodeStartError:
		c.Message = exit.Message
		return c
	case CodeError, CodeCompleted, CodeOther:
		c.Reason = failure.Exited
	}
	c.SetExit(exit.ExitCode)
	return c
}
