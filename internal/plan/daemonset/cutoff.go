package daemonset

import (
	"slices"
	"time"
)

// This file lets the canary of a protected DaemonSet restore its previous pod when no door can reach it. See "A canary without contact" in
// docs/design/rollouts.md.

const (
	// contactReturns is how soon after the new pod has stopped the contact must return for that pod to count as the cause.
	contactReturns = 2 * time.Minute
	// maxCutoffs is the number of restorations that fail a revision, whenever the contact returns.
	maxCutoffs = 2
	// quietTime is how long after its last contact a canary begins to count: several probe intervals of the slowest gossip profile.
	quietTime = 30 * time.Second
)

// cutoff is a canary's memory of its contact with the hosts outside its wave.
type cutoff struct {
	// For is the revision and View.Config of an update during which the host has had contact.
	For string
	// Since is when the host, with the new pod, was found to have no contact; zero if it has contact.
	Since time.Time `json:",omitzero"`
	// Restored is when the new pod last ran, while the host keeps its previous pod instead. Count is how often that has happened.
	Restored time.Time `json:",omitzero"`
	Count    int       `json:",omitempty"`
	// Failed is set if the revision is the cause.
	Failed bool `json:",omitempty"`
}

// isRestoring reports whether this host has given up the pod of the current revision. It stays in its turn meanwhile, so that no door
// excludes it and chooses another canary.
func (c cutoff) isRestoring() bool { return !c.Restored.IsZero() }

// followCutoff maintains Memory.Cutoff.
func (a *attempt) followCutoff(previous func() string) {
	c := &a.m.Cutoff
	isCanary := a.placement.ShouldRun && a.isCanary() && a.isProtected()
	if c.For != a.updateID() || !isCanary {
		a.endRestoring()
		*c = cutoff{}
	}
	if !isCanary || c.Failed {
		return
	}
	switch {
	case a.phase() == phaseRestoring:
		a.judgeRestoration()
	case a.isPaused(), a.hasKeptContactThroughWatch(): // a wave with Hold may last for days
		*c = cutoff{}
		return
	default:
		a.followContact(previous)
	}
	// A change of the contact causes no plan.
	if a.peers().hasLaterWaves {
		a.wakeAfter(quietTime / 2)
	}
}

// followContact begins phaseRestoring when a canary with the new pod has had no contact for maxSilence.
func (a *attempt) followContact(previous func() string) {
	c := &a.m.Cutoff
	// Hosts that are unreachable before the new pod exists say nothing about that pod, even if their last contact is recent.
	mayBeCause := c.For != "" && (c.Count > 0 || !c.Since.IsZero() || a.hasNewPod())
	if !a.peers().reachesLaterWaves && !mayBeCause {
		*c = cutoff{}
		return
	}
	if a.hasContact() {
		c.For, c.Since = a.updateID(), time.Time{}
		return
	}
	// There is no host to reach.
	if !a.peers().hasLaterWaves {
		c.Since = time.Time{}
		return
	}
	// The pod can be the cause only if the host has had contact during this update.
	hadContact := c.For != ""
	if !hadContact || !a.hasNewPod() || !a.hasBetterPod() {
		return
	}
	if c.Since.IsZero() || a.isFuture(c.Since) {
		c.Since = a.now
	}
	end := c.Since.Add(a.maxSilence() - quietTime)
	a.wakeAt(end)
	if a.hasPassed(end) {
		a.beginRestoring(previous())
	}
}

// hasKeptContactThroughWatch reports whether the host has had contact when its new pod was older than the watch time.
func (a *attempt) hasKeptContactThroughWatch() bool {
	return slices.ContainsFunc(a.pods, func(pod Pod) bool {
		return a.isCurrent(pod) && a.view.Contact.Sub(pod.Created) > a.watchTime()
	})
}

func (a *attempt) hasNewPod() bool { return slices.ContainsFunc(a.pods, a.view.isNew) }

// hasBetterPod reports whether the previous pod could help.
func (a *attempt) hasBetterPod() bool { return !a.isRestart() && !a.isRollback() }

// maxSilence is how long a canary keeps its new pod without contact.
func (a *attempt) maxSilence() time.Duration {
	return max(progressDeadline(a.view.DaemonSet), 2*quietTime)
}

// hasContact does not rely on failed hosts: in a large fleet, an isolated host needs hours to find that all others have failed.
func (a *attempt) hasContact() bool {
	last, since := a.view.Contact, a.m.Cutoff.Since
	isRecent := a.now.Sub(last) < quietTime
	hasReturned := !since.IsZero() && last.After(since)
	return isRecent || hasReturned
}

// lacksContactAfter reports whether a canary has had no contact since the end of its soak time. It has not passed then: the status could
// arrive when the contact returns, just before the report that the pod was the cause.
func (a *attempt) lacksContactAfter(end time.Time) bool {
	followsContact := a.m.Cutoff.For != ""
	return followsContact && a.view.Contact.Before(end) && a.peers().hasLaterWaves
}

// beginRestoring replaces the attempt with a turn that has neither a deadline nor a watch.
func (a *attempt) beginRestoring(previous string) {
	a.onTurnOver()
	m := a.m
	m.Updating = true
	m.Watch, m.Proven = watch{}, ""
	m.Last = previous
	m.Cutoff = cutoff{For: m.Cutoff.For, Since: m.Cutoff.Since, Restored: a.now, Count: m.Cutoff.Count + 1}
	if m.Cutoff.Count >= maxCutoffs {
		m.Cutoff.Failed, m.StuckAt = true, a.now
	}
}

// judgeRestoration decides whether the revision has failed, or the host takes its turn again.
func (a *attempt) judgeRestoration() {
	c := &a.m.Cutoff
	// The time counts from the exit of the new pod.
	if a.hasNewPod() || a.isFuture(c.Restored) {
		c.Restored = a.now
	}
	switch {
	case a.hasContact() && a.now.Sub(c.Restored) <= contactReturns:
		c.Failed, a.m.StuckAt = true, a.now
	case a.hasContact(), !a.peers().hasLaterWaves:
		a.endRestoring()
	}
}

// endRestoring ends phaseRestoring.
func (a *attempt) endRestoring() {
	m := a.m
	if !m.Cutoff.isRestoring() {
		return
	}
	m.Cutoff.Restored, m.Cutoff.Since = time.Time{}, time.Time{}
	m.StuckAt = time.Time{}
	// settleTurn ends the turn, unless the host had no pod to restore.
	m.Updating = m.Last != ""
	// The host may have reported under this view that it is done, so it raises its entry before it starts again.
	m.Away = a.view.Digest
}
