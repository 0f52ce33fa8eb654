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

// beginAttempt starts the progress deadline for the current revision.
func (p *planner) beginAttempt() {
	m := &p.Memory
	m.Since, m.For, m.Revision, m.Config = p.now, p.view.Common.Version(), p.view.Revision, p.view.Config
	m.Stuck, m.StuckAt, m.HadPod = false, time.Time{}, false
}

// followAttempt begins another attempt for another revision, after a pause, and if the clock was set back.
func (p *planner) followAttempt() {
	m, version, paused := &p.Memory, p.view.Common.Version(), Paused(p.view.DaemonSet)
	switch {
	case m.Since.IsZero():
		return
	case m.For != version && (m.Broken && p.mayRunElsewhere() || m.Paused || !p.isSameAttempt()), m.Since.After(p.now):
		p.beginAttempt()
		m.Anew = false
	case m.For != version && m.Stuck && !p.hasMissedLimit():
		m.Stuck, m.StuckAt = false, time.Time{} // the version has raised the limit
	}
	m.For, m.Paused = version, paused
}

// mayRunElsewhere reports whether other hosts may report for a new version that the revision is available. A pod that was broken before then
// halts no update, so its host must wait for these reports.
func (p *planner) mayRunElsewhere() bool {
	for _, w := range p.view.Others {
		if s := &w.Status; !w.Failed && (!w.Told || s.Revision == p.view.Revision && s.Available && !s.Kept) {
			return true
		}
	}
	return false
}

// isSameAttempt reports whether the attempt is one of the current revision and contents. If only the contents of an override for other hosts
// have changed, the pod or its watch shows that.
func (p *planner) isSameAttempt() bool {
	sameContents := p.view.Config == "" || p.view.Config == p.Memory.Config || slices.ContainsFunc(p.pods, p.isCurrent) || p.watchesCurrent()
	return p.Memory.Revision == p.view.Revision && sameContents
}

// followRestart gives the pod the whole progress deadline after a reboot, and restartGrace after a restart of the agent alone.
func (p *planner) followRestart() {
	m, live := &p.Memory, p.livePods()
	hasStarted := func(pod Pod) bool { return pod.Phase != corev1.PodPending || pod.Restarts > 0 }
	var from time.Time
	switch {
	case m.Restarted && !slices.ContainsFunc(live, hasStarted):
		from = p.now
		m.Watch.Restart(from)
	case m.Restarted:
		deadline := progressDeadline(p.view.DaemonSet)
		from = p.now.Add(min(deadline, restartGrace) - deadline)
	}
	m.Restarted = false
	for _, pod := range live {
		if pod.Lost.After(p.now) {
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

// checkDeadline records that the new pod has missed its limit. The deadline does not run while the update is paused.
func (p *planner) checkDeadline() {
	m := &p.Memory
	if m.Since.IsZero() {
		return
	}
	p.fixDeadline()
	if Paused(p.view.DaemonSet) || !p.hasMissedLimit() {
		return
	}
	if _, alone := p.soleAvailablePod(); !m.Stuck && !alone {
		m.Stuck, m.StuckAt = true, p.now
	}
}

// hasMissedLimit reports whether the progress deadline has passed, or the pod was disrupted too often before it was available. If the pod was
// broken before the update, the other hosts need the time of the deadline to show that the revision works.
func (p *planner) hasMissedLimit() bool {
	m := p.Memory
	return p.hasExpired(p.deadlineStart()) || m.Watch.Until.IsZero() && !m.Broken && p.exceedsMaxRestarts() && !p.isExcused()
}

// fixDeadline saves that the deadline runs from the creation of the attempt's first pod. A pod that starts well needs no such write.
func (p *planner) fixDeadline() {
	m := &p.Memory
	for _, pod := range p.pods {
		troubled := pod.Terminating || pod.isFinished() || pod.Exit.At.After(pod.Created) || p.now.Sub(pod.Created) > 2*probationTime
		if !m.HadPod && p.isCurrent(pod) && troubled && !pod.Created.After(p.now) {
			m.Since, m.HadPod = latestOf(m.Since, pod.Created), true
		}
	}
}

// deadlineStart returns when the new pod's deadline starts. It excludes the old pod's grace period and a ready pod's minReadySeconds.
func (p *planner) deadlineStart() time.Time {
	began := p.Memory.Since
	for _, pod := range p.pods {
		switch {
		case !p.isCurrent(pod):
			began = latestOf(began, pod.EndsBy)
		case pod.Ready:
			began = latestOf(began, p.availableAt(pod))
		case !p.Memory.HadPod:
			began = latestOf(began, pod.Created)
		}
	}
	return began
}

// hasExpired reports whether the progress deadline has passed since a time. If not, it schedules a wake-up.
func (p *planner) hasExpired(since time.Time) bool {
	return p.hasPassed(since.Add(progressDeadline(p.view.DaemonSet)))
}
