package job

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
)

const (
	// The delay before the next attempt doubles from firstBackoff to maxBackoff, as in Kubernetes.
	firstBackoff = 10 * time.Second
	maxBackoff   = 6 * time.Minute
	// startPatience is how long a new pod may have an error such as ErrImagePull. It allows for one more try.
	startPatience = 20 * time.Second
)

// createPod begins an attempt. The record is saved first, so no attempt is ever forgotten.
func (p *planner) createPod() {
	r := &p.Record
	r.Attempts++
	r.Next = time.Time{}
	r.ExitCode = nil
	p.saveCause(causeNone, "")

	message := fmt.Sprintf("attempt %d of %d on this host", r.Attempts, p.BackoffLimit+1)
	create := daemonset.Action{Kind: daemonset.Create, Revision: p.Revision, Reason: reasons.SuccessfulCreate, Message: message}
	p.Actions = append(p.Actions, create)
}

// observeAttempt records the end of the current attempt, and stops its pod if it must not continue.
func (p *planner) observeAttempt() {
	i := slices.IndexFunc(p.observed.Pods, func(pod Pod) bool { return !pod.Ended })
	switch {
	case i < 0 && p.observed.CreateError != "":
		p.failAttempt(causeNotStarted, p.observed.CreateError)
		return
	case i < 0:
		p.failAttempt(causePodLost, "")
		return
	}

	pod := p.observed.Pods[i]
	switch {
	case pod.Terminating:
		// The pod is being stopped, so its exit code is not a result.
	case pod.Phase == corev1.PodSucceeded:
		p.Record.ExitCode = pod.ExitCode
		p.succeedAttempt()
	case pod.Phase == corev1.PodFailed && pod.Lost:
		p.failAttempt(causePodLost, "")
	case pod.Phase == corev1.PodFailed:
		p.Record.ExitCode = pod.ExitCode
		p.failAttempt(causePodFailed, pod.Failure)
	default:
		p.observeActivePod(pod)
	}
}

// observeActivePod ends an attempt whose pod has no result yet, if the pod must not continue or cannot start.
func (p *planner) observeActivePod(pod Pod) {
	p.awaitActiveDeadline()
	awaitsContainer := !pod.Started || pod.awaitsRelease()
	switch {
	case p.isPastDeadline():
		p.end(Failed, causeStopped, ReasonDeadlineExceeded)
	case p.placement.Evicts:
		p.end(Failed, causeStopped, joinReason(reasons.Evicted, p.placement.Reason))
	case p.View.Finish != nil && awaitsContainer: // no container starts after the finish
		p.end(Failed, causeTooLate, "")
	default:
		p.awaitStart(pod)
		if p.cannotStart(pod) {
			p.failAttempt(causeNotStarted, cmp.Or(pod.Reason, reasons.ProgressDeadlineExceeded))
		}
	}
}

// cannotStart reports whether a pod has waited too long for a container to start.
func (p *planner) cannotStart(pod Pod) bool {
	if pod.awaitsRelease() && p.hasPassed(p.releaseDeadline(pod)) {
		return true
	}
	end, applies := p.startDeadline(pod)
	return applies && p.hasPassed(end)
}

// awaitStart requests a plan for when cannotStart becomes true by time alone.
func (p *planner) awaitStart(pod Pod) {
	if pod.awaitsRelease() {
		if p.hasPassed(p.releaseDeadline(pod)) {
			return
		}
		p.wakeAt(p.releaseDeadline(pod))
	}
	end, applies := p.startDeadline(pod)
	if applies {
		p.wakeAt(end)
	}
}

// releaseDeadline returns until when a held pod may wait for its release.
func (p *planner) releaseDeadline(pod Pod) time.Time { return pod.Held.Add(p.Deadline) }

// startDeadline returns until when a pod may wait for a container to start, or false if the pod has no such deadline.
func (p *planner) startDeadline(pod Pod) (end time.Time, applies bool) {
	switch {
	case pod.Phase == corev1.PodRunning:
		return time.Time{}, false
	case !pod.Started && pod.HasError():
		return pod.Created.Add(min(startPatience, p.Deadline)), true
	case !pod.Started, pod.HasError():
		return pod.Created.Add(p.Deadline), true
	}
	return time.Time{}, false
}

func (p *planner) succeedAttempt() {
	switch {
	case !p.Reboots():
		p.end(Succeeded, causeNone, "")
	case p.Record.Adopted:
		p.end(Interrupted, causeNewState, "") // the record was lost, so the host may have rebooted already
	default:
		p.Record.Next = p.now // the reboot is the next step
		p.Save = true
	}
}

// failAttempt schedules the next attempt, or records the failure if there is none. The host keeps its turn meanwhile.
func (p *planner) failAttempt(why Cause, detail string) {
	r := &p.Record
	p.saveCause(why, detail)
	if r.Attempts > p.BackoffLimit || r.Adopted {
		p.giveUp()
		return
	}
	r.Next = p.now.Add(min(firstBackoff<<min(r.Attempts-1, 6), maxBackoff))
}

// giveUp ends a turn that cannot be completed.
func (p *planner) giveUp() {
	switch p.Record.Cause {
	case causeNone:
		p.end(Failed, causeNotRebooted, "")
	case causePodLost:
		p.end(Interrupted, causePodLost, p.Record.Detail)
	default:
		p.end(Failed, p.Record.Cause, p.Record.Detail)
	}
}

// continueTurn starts the next attempt or the reboot, as soon as it may.
func (p *planner) continueTurn() {
	r := &p.Record
	p.stopPods("the attempt has failed")
	if p.View.Finish != nil || p.placement.Evicts {
		p.giveUp()
		return
	}

	// The step has no deadline during the backoff, or while the Job is suspended.
	p.wakeAt(r.Next)
	if !p.hasPassed(r.Next) || p.Suspended {
		return
	}

	p.awaitHalt()
	rebootIsNext := r.Cause == causeNone
	switch {
	case !p.mayStart():
		p.explainDelayedStart()
		p.giveUpIfOverdue()
	case rebootIsNext && p.isOtherDoorDown():
		p.waitFor(causeDoorDown, p.unreachableDoors()[0])
		p.giveUpIfOverdue()
	case rebootIsNext:
		p.reboot()
	case slices.ContainsFunc(p.observed.Pods, func(pod Pod) bool { return !pod.Ended }):
		p.removePods()
	default:
		p.createPod()
	}
}

// giveUpIfOverdue lets a host wait for the next step of its turn until the step is overdue.
func (p *planner) giveUpIfOverdue() {
	p.awaitStepDeadline()
	if p.isStepOverdue() {
		p.giveUp()
	}
}

// isStepOverdue reports whether the host has waited for the next step of its turn for the progress deadline.
func (p *planner) isStepOverdue() bool { return p.hasPassed(p.stepDeadline()) }

func (p *planner) stepDeadline() time.Time {
	return instant.Max(p.Record.Next, p.Scope.Resumed).Add(p.Deadline)
}

// stopPods stops the pods that may still run.
func (p *planner) stopPods(why string) {
	for _, pod := range p.observed.Pods {
		if pod.isActive() && !pod.Terminating {
			p.deletePod(pod, cmp.Or(p.Record.Cause.text(p.Record.Detail), why))
		}
	}
}

// removePods deletes the finished pods, so that the next pod is the only one.
func (p *planner) removePods() {
	for _, pod := range p.observed.Pods {
		hasExited := !pod.Ended && !pod.isActive()
		if hasExited && !pod.Terminating {
			p.deletePod(pod, "the next attempt replaces it")
		}
	}
}

func (p *planner) deletePod(pod Pod, why string) {
	message := fmt.Sprintf("deleting pod %s: %s", pod.Name, why)
	action := daemonset.Action{Kind: daemonset.Delete, UID: pod.UID, Reason: reasons.SuccessfulDelete, Message: message}
	p.Actions = append(p.Actions, action)
}
