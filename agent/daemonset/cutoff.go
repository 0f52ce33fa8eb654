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
	c, update := &a.m.Cutoff, a.updateID()
	isCanary := a.placement.ShouldRun && a.isCanary() && a.isProtected()
	if c.For != update || !isCanary {
		a.endRestoring()
		*c = cutoff{}
	}
	if !isCanary || c.Failed {
		return
	}
	isProven := func(pod Pod) bool { return a.isCurrent(pod) && a.view.Contact.Sub(pod.Created) > a.watchTime() }
	if !a.m.Cutoff.isRestoring() && (a.isPaused() || slices.ContainsFunc(a.pods, isProven)) { // a wave with Hold may last for days
		*c = cutoff{}
		return
	}
	hasOthers, hasContact := a.peers().hasLaterWaves, a.hasContact()
	hasNewPod := slices.ContainsFunc(a.pods, a.view.isNew)
	switch {
	case a.m.Cutoff.isRestoring():
		a.judgeRestoration(hasNewPod, hasOthers, hasContact)
	case hasContact:
		c.For, c.Since = update, time.Time{}
	case !hasOthers:
		c.Since = time.Time{}
	case c.For == "" || !hasNewPod || !a.hasBetterPod():
	default:
		if c.Since.IsZero() || c.Since.After(a.now) {
			c.Since = a.now
		}
		if a.hasPassed(c.Since.Add(a.maxSilence() - quietTime)) {
			a.beginRestoring(previous())
		}
	}
	if hasOthers {
		a.wakeAt(a.now.Add(quietTime / 2)) // a change of the contact causes no plan
	}
}

// hasBetterPod reports whether the previous pod could help.
func (a *attempt) hasBetterPod() bool { return !a.m.Watch.OnlyConfig && !a.isRollback() }

// maxSilence is how long a canary keeps its new pod without contact.
func (a *attempt) maxSilence() time.Duration {
	return max(progressDeadline(a.view.DaemonSet), 2*quietTime)
}

// hasContact does not rely on failed hosts: in a large fleet, an isolated host needs hours to find that all others have failed.
func (a *attempt) hasContact() bool {
	last, since := a.view.Contact, a.m.Cutoff.Since
	return a.now.Sub(last) < quietTime || !since.IsZero() && last.After(since)
}

// awaitsContactAfter reports whether a canary has had no contact since the end of its soak time. It has not passed then: the status could
// arrive when the contact returns, just before the report that the pod was the cause.
func (a *attempt) awaitsContactAfter(end time.Time) bool {
	if a.m.Cutoff.For == "" || !a.view.Contact.Before(end) || !a.peers().hasLaterWaves {
		return false
	}
	if a.hasContact() {
		a.wakeAt(a.now.Add(time.Second))
	}
	return true
}

func (a *attempt) beginRestoring(previous string) {
	a.onTurnOver()
	m := a.m
	m.Updating, m.Watch, m.Last, m.Proven = true, watch{}, previous, ""
	m.Cutoff = cutoff{For: m.Cutoff.For, Since: m.Cutoff.Since, Restored: a.now, Count: m.Cutoff.Count + 1}
	if m.Cutoff.Count >= maxCutoffs {
		a.m.Cutoff.Failed, a.m.StuckAt = true, a.now
	}
}

// judgeRestoration decides whether the revision has failed, or the host takes its turn again.
func (a *attempt) judgeRestoration(hasNewPod, hasOthers, hasContact bool) {
	c := &a.m.Cutoff
	if hasNewPod || c.Restored.After(a.now) {
		c.Restored = a.now
	}
	switch {
	case hasContact && a.now.Sub(c.Restored) <= contactReturns:
		c.Failed, a.m.StuckAt = true, a.now
	case hasContact || !hasOthers:
		a.endRestoring()
	}
}

// endRestoring leaves the end of the turn to settleTurn, unless the host had no pod to restore. The host may have reported under this view
// that it is done, so it raises its entry before it starts again (clause w).
func (a *attempt) endRestoring() {
	if m := a.m; a.m.Cutoff.isRestoring() {
		m.Cutoff.Restored, m.StuckAt, m.Updating = time.Time{}, time.Time{}, m.Last != ""
		m.Cutoff.Since, m.Away = time.Time{}, a.view.Digest
	}
}
