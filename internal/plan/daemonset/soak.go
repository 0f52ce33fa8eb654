package daemonset

import "time"

// This file decides whether other hosts wait for the soak time of this host's pod, and stops that time while the host is isolated.

// soakingPodOfClosedWave returns the host's updated pod, if only its soak time makes the host abstain.
func (p *planner) soakingPodOfClosedWave() (pod Pod, ok bool) {
	if !p.heldByWave {
		return Pod{}, false
	}
	pod, ok = p.attempt.soleAvailablePod()
	return pod, ok && p.isCurrent(pod)
}

// isSoaking reports whether an available pod of the current revision is within its soak time, and an update still waits for that.
func (p *planner) isSoaking(pod Pod) bool {
	stage := p.view.Common.Stage
	if stage.Waves == 0 || stage.IsLast() || p.attempt.needsNoSoak() {
		return false
	}
	end := p.attempt.soakEnd(pod)
	if p.hasPassed(end) {
		return p.attempt.lacksContactAfter(end)
	}
	awaitsOwnWave := p.Memory.Watch.BeforeWaves && stage.Number == 0 && p.ownWave() == 1 && !p.view.Ran
	return awaitsOwnWave || p.rule.needsSoak()
}

// usualContactDelay is how soon after its soak time a canary normally has contact.
const usualContactDelay = 2 * time.Second

// earliestSoakEnd returns the end of the soak time that the status announces. It moves ahead while a canary waits for contact.
func (a *attempt) earliestSoakEnd(pod Pod) time.Time {
	end := a.soakEnd(pod)
	isOverdue := a.hasPassed(end.Add(usualContactDelay)) && a.lacksContactAfter(end)
	if !isOverdue {
		return end
	}
	return end.Add(Isolation{Since: end}.totalAt(a.now))
}

// Isolation measures how long a host has reached no other host during the soak time of its pod. The revision may be the cause, and the
// other hosts do not count the pod as available meanwhile.
type Isolation struct {
	Since time.Time     // when the present isolation began; zero if there is none
	Total time.Duration // of earlier isolations
}

// isolationStep is how far ahead the end of a soak time is moved while the host is isolated. It limits how often the status changes.
const isolationStep = 10 * time.Second

// totalAt returns the time in isolation so far. An isolation that continues is rounded up.
func (i Isolation) totalAt(now time.Time) time.Duration {
	if i.Since.IsZero() {
		return i.Total
	}
	return i.Total + max(now.Sub(i.Since), 0).Truncate(isolationStep) + isolationStep
}

// recordSoakState records the revision of the host's available pod and its time in isolation, for waves and windows.
func (p *planner) recordSoakState() {
	m, stage := &p.Memory, p.view.Common.Stage
	if !p.remembersLastRevision() {
		m.Last, m.Isolation = "", Isolation{}
		return
	}
	p.attempt.awaitSolePod()
	p.wakeAt(p.comparisonEnd)
	pod, alone := p.attempt.soleAvailablePod()
	// A relabeled pod does not count: with other labels, the host could get a part of that revision that no host has tried.
	if alone && !pod.Kept && p.attempt.phase() != phaseRestoring {
		m.Last = pod.Revision
	}
	isUpdated := alone && p.isCurrent(pod)
	wavesRemain := stage.Waves > 0 && !stage.IsLast()
	i := &m.Isolation
	switch {
	case !isUpdated || !wavesRemain:
		*i = Isolation{}
	case p.rule.isIsolated():
		if i.Since.IsZero() && p.isSoaking(pod) {
			p.attempt.awaitSoakEnd(pod)
			i.Since = p.now
		}
	case !i.Since.IsZero(): // an isolation has ended
		*i = Isolation{Total: i.Total + max(p.now.Sub(i.Since), 0)}
	}
}

// remembersLastRevision reports whether a wave or a window may make this host create a pod of the revision that it ran last.
func (p *planner) remembersLastRevision() bool {
	// A host that has lost its pod is new if it is placed again.
	if p.isProtected() && !p.placement.ShouldContinue {
		return false
	}
	if hasWindow(p.view.DaemonSet) {
		return p.placement.ShouldRun
	}
	return p.view.Common.Stage.Waves > 0
}
