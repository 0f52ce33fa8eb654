package daemonset

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// This file has the progress deadline of an attempt. An attempt belongs to a revision and its contents. A new pod, a restart of the agent and
// a write that keeps the revision do not begin another attempt, so a revision that never becomes available always fails.

// restartGrace is how much of a progress deadline is left at least after the agent has started. Without an agent, no container restarts and
// no probe runs.
const restartGrace = time.Minute

// hasDeadline reports whether the progress deadline runs. It does until the new pod has been ready for probationTime.
func (a *attempt) hasDeadline() bool { return !a.m.Since.IsZero() }

// beginDeadline starts the progress deadline for the current revision.
func (a *attempt) beginDeadline() {
	m := a.m
	m.Since, m.HadPod = a.now, false
	m.For = a.view.Common.Version()
	m.Revision, m.Config = a.view.Revision, a.view.Config
	m.clearStuck()
}

// followVersion begins another attempt for another revision, after a pause, and if the clock was set back.
func (a *attempt) followVersion() {
	if !a.hasDeadline() {
		return
	}
	m, version := a.m, a.view.Common.Version()
	isNewVersion := m.For != version
	switch {
	case isNewVersion && a.needsNewDeadline(), a.isFuture(m.Since):
		a.beginDeadline()
		m.Anew = false
	case isNewVersion && m.Stuck:
		// The version may have raised the limit.
		a.awaitLimit()
		if !a.hasMissedLimit() {
			m.clearStuck()
		}
	}
	m.For = version
	m.Paused = a.isPaused()
}

// needsNewDeadline reports whether a new version of the DaemonSet begins the deadline again.
func (a *attempt) needsNewDeadline() bool {
	// A pod that was down before halts no update that works elsewhere, so its host waits for the reports about this version.
	if a.m.Broken && a.peers().mayRunElsewhere {
		return true
	}
	return a.m.Paused || a.m.Revision != a.view.Revision || !a.hasSameContents()
}

// hasSameContents reports whether the attempt has the current contents. If only the contents of an override for other hosts have changed,
// the pod or its watch shows that.
func (a *attempt) hasSameContents() bool {
	return a.isCurrent(Pod{Revision: a.m.Revision, Config: a.m.Config}) || a.hasCurrentPod() || a.watchesCurrent()
}

// followRestart gives the pod the whole progress deadline after a reboot, and restartGrace after a restart of the agent alone.
func (a *attempt) followRestart() {
	m, live := a.m, a.livePods()
	hasStarted := func(pod Pod) bool { return pod.Phase != corev1.PodPending || pod.Restarts > 0 }
	var from time.Time // each deadline that began earlier begins then
	switch {
	case m.Restarted && !slices.ContainsFunc(live, hasStarted): // the host has rebooted
		from = a.now
		m.Watch.Restart(from)
	case m.Restarted: // the containers have kept running
		deadline := progressDeadline(a.view.DaemonSet)
		from = a.now.Add(min(deadline, restartGrace) - deadline)
	}
	m.Restarted = false
	// The agent may learn only later that a reboot has ended the containers.
	for _, pod := range live {
		if pod.Lost.After(a.now) {
			continue // the clock was set back
		}
		from = latestOf(from, pod.Lost)
		if pod.Lost.After(m.Watch.Since) {
			m.Watch.Restart(pod.Lost)
		}
	}
	postpone := func(began *time.Time) {
		if !began.IsZero() {
			*began = latestOf(*began, from)
		}
	}
	if !m.Stuck {
		postpone(&m.Since)
	}
	postpone(&m.Watch.Since)
	postpone(&m.Watch.Record.Down)
	postpone(&m.Unable)
	postpone(&m.Cutoff.Since)
}

// slowStop is how long an old pod may take to stop before the host saves that the deadline has yet to begin. A quick stop needs no write.
const slowStop = time.Second

// followSlowStop begins the deadline when the old pod has ended. Until then, deadlineStart excludes its grace period.
func (a *attempt) followSlowStop() {
	m := a.m
	isStopping := func(pod Pod) bool { return pod.Terminating && !a.isCurrent(pod) }
	awaitsOldPod := a.hasDeadline() && !a.hasCurrentPod() && slices.ContainsFunc(a.pods, isStopping)

	switch {
	case awaitsOldPod && a.hasPassed(m.Since.Add(slowStop)):
		m.Stopping = true
	case awaitsOldPod:
		a.wakeAt(m.Since.Add(slowStop))
	case m.Stopping && !m.Stuck:
		m.Since = a.now
		m.Stopping = false
	}
}

// checkDeadline records that the new pod has missed its limit. The deadline does not run while the update is paused.
func (a *attempt) checkDeadline() {
	m := a.m
	if !a.hasDeadline() {
		return
	}
	a.fixDeadline()
	if a.isPaused() {
		return
	}
	a.awaitLimit()
	if m.Stuck || !a.hasMissedLimit() {
		return
	}
	if _, ok := a.soleAvailablePod(); !ok {
		m.Stuck, m.StuckAt = true, a.now
	}
}

// hasMissedLimit reports whether the progress deadline has passed, or the pod has failed before it was available.
func (a *attempt) hasMissedLimit() bool {
	if a.hasPassed(a.deadlineEnd()) {
		return true
	}
	return a.failsAtStart() && !a.isExcused()
}

// awaitLimit requests a plan for when the result of hasMissedLimit changes.
func (a *attempt) awaitLimit() {
	end := a.deadlineEnd()
	if a.hasPassed(end) {
		return
	}
	a.wakeAt(end)
	if a.failsAtStart() {
		a.awaitWitness()
	}
}

// failsAtStart reports whether max-restarts or its health check fails the pod before its deadline.
func (a *attempt) failsAtStart() bool {
	// Once the pod has been available, judgePod applies the limit.
	if !a.phase().awaitsFirstStart() {
		return false
	}
	// If the old pod was down, the other hosts need the time of the deadline to show that the revision works.
	if a.m.Broken {
		return false
	}
	isUnhealthy := func(pod Pod) bool { return pod.Unhealthy && a.isCurrent(pod) }
	return a.exceedsMaxRestarts() || (a.isUnproven() && slices.ContainsFunc(a.pods, isUnhealthy))
}

// fixDeadline saves that the deadline runs from the creation of the attempt's first pod. A pod that starts well needs no such write.
func (a *attempt) fixDeadline() {
	m := a.m
	for _, pod := range a.pods {
		if !m.HadPod && a.isCurrent(pod) && a.startsBadly(pod) {
			m.Since, m.HadPod = latestOf(m.Since, pod.Created), true
		}
	}
}

// startsBadly reports whether a new pod has ended, has crashed or is slow.
func (a *attempt) startsBadly(pod Pod) bool {
	if a.isFuture(pod.Created) {
		return false
	}
	return !pod.isLive() || pod.Exit.At.After(pod.Created) || a.now.Sub(pod.Created) > 2*probationTime
}

// deadlineEnd returns when the new pod has to be available.
func (a *attempt) deadlineEnd() time.Time { return a.deadlineAfter(a.deadlineStart()) }

// deadlineStart returns when the new pod's deadline starts. It excludes the old pod's grace period and a ready pod's minReadySeconds.
func (a *attempt) deadlineStart() time.Time {
	began := a.m.Since
	for _, pod := range a.pods {
		switch {
		case !a.isCurrent(pod):
			began = latestOf(began, pod.EndsBy)
		case pod.Ready:
			began = latestOf(began, a.availableAt(pod))
		case !a.m.HadPod:
			began = latestOf(began, pod.Created)
		}
	}
	return began
}
