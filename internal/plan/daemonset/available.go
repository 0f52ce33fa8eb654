package daemonset

import "time"

// This file decides when a ready pod counts as available.

const (
	// In an update, a pod has to be ready for settleFactor times its startup time, within these bounds, before the next host's turn.
	minSettleTime = 100 * time.Millisecond
	settleFactor  = 3
	maxSettleTime = 2 * time.Second
	// probationTime is how long a new pod has to be ready before Plan forgets its host's turn.
	probationTime = 10 * time.Second
)

// isAvailable reports whether the pod has been ready for minReadySeconds.
func (a *attempt) isAvailable(pod Pod) bool { return pod.Ready && a.hasPassed(a.availableAt(pod)) }

// soleAvailablePod returns the host's only live pod, if it is available. With maxSurge, the next host does not wait for a terminating pod.
func (a *attempt) soleAvailablePod() (pod Pod, ok bool) {
	live := a.livePods()
	if len(live) != 1 || !a.isAvailable(live[0]) {
		return Pod{}, false
	}
	return live[0], true
}

// availableAt returns when a ready pod counts as available: after minReadySeconds and, in an update, after a short time at least, so
// that a container that fails at once is noticed before the next host stops its pod. minReadySeconds applies only to pods of the
// current revision. Kubernetes applies it to older pods too: after an apply that raises it, none of them is available and all are
// replaced at once.
func (a *attempt) availableAt(pod Pod) time.Time {
	after := time.Duration(0)
	if a.isCurrent(pod) {
		after = toDuration(int64(a.view.DaemonSet.Spec.MinReadySeconds))
	}
	after = max(after, a.leastReadyTime(pod))
	since := pod.ReadySince
	if a.isFuture(since) {
		since = a.now
	}
	return since.Add(after)
}

// leastReadyTime returns how long a pod has to be ready because of an update, whatever minReadySeconds is.
func (a *attempt) leastReadyTime(pod Pod) time.Duration {
	// A pod that replaces an unavailable pod needs no turn, but is just as untested.
	startsOutsideTurn := a.awaitsFirstStart() && a.isOnTrial(pod)
	isUntested := a.m.Updating || startsOutsideTurn
	if isUntested && pod.Restarts > 0 {
		return probationTime // it has failed once
	}
	if isUntested {
		return settleTime(pod)
	}
	// No host takes its turn between two crashes of a pod that the update is about.
	isJudged := a.isOnTrial(pod) && !a.m.Watch.Ignored
	concernsUpdate := isJudged || a.needsUpdate()
	if concernsUpdate && a.crashes(pod) {
		return probationTime
	}
	return 0
}

// awaitsFirstStart reports whether the progress deadline runs for a pod that has never been available.
func (a *attempt) awaitsFirstStart() bool { return a.hasDeadline() && !a.m.Watch.wasAvailable() }

// isOnTrial reports whether a pod is of the current revision, and watched.
func (a *attempt) isOnTrial(pod Pod) bool { return a.isCurrent(pod) && a.m.Watch.covers(pod) }

// settleTime returns the minimum time that a pod must be ready in an update. A host that starts pods slowly also detects failures slowly.
func settleTime(pod Pod) time.Duration {
	return min(max(minSettleTime, settleFactor*pod.ReadySince.Sub(pod.Created)), maxSettleTime)
}
