package daemonset

import (
	"fmt"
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
func (p *planner) isRestoring() bool { return !p.Memory.Cutoff.Restored.IsZero() }

// followCutoff maintains Memory.Cutoff.
func (p *planner) followCutoff() {
	c, update := &p.Memory.Cutoff, p.view.Revision+p.view.Config
	isCanary := p.isCanary()
	if c.For != update || !isCanary {
		p.endRestoring()
		*c = cutoff{}
	}
	if !isCanary || c.Failed {
		return
	}
	isProven := func(pod Pod) bool { return p.isCurrent(pod) && p.view.Contact.Sub(pod.Created) > p.watchTime() }
	if !p.isRestoring() && (Paused(p.view.DaemonSet) || slices.ContainsFunc(p.pods, isProven)) { // a wave with Hold may last for days
		*c = cutoff{}
		return
	}
	hasOthers, hasContact := p.hasHostsOutsideWave(), p.hasContact()
	hasNewPod := slices.ContainsFunc(p.pods, func(pod Pod) bool { return p.isCurrent(pod) && !pod.Kept })
	switch {
	case p.isRestoring():
		p.judgeRestoration(hasNewPod, hasOthers, hasContact)
	case hasContact:
		c.For, c.Since = update, time.Time{}
	case !hasOthers:
		c.Since = time.Time{}
	case c.For == "" || !hasNewPod || p.Memory.Watch.OnlyConfig || p.view.RolledBackFrom != "": // no earlier pod could help
	default:
		if c.Since.IsZero() || c.Since.After(p.now) {
			c.Since = p.now
		}
		if p.hasPassed(c.Since.Add(p.maxSilence() - quietTime)) {
			p.beginRestoring()
		}
	}
	if hasOthers {
		p.wakeAt(p.now.Add(quietTime / 2)) // a change of the contact causes no plan
	}
}

// isCanary reports whether this host is in the first wave of a protected update, and that wave has not ended.
func (p *planner) isCanary() bool {
	return p.view.Common.Stage.OpenWave() == 1 && p.Placement.ShouldRun && p.ownWave() == 1 && p.isProtected()
}

func (p *planner) hasHostsOutsideWave() bool {
	for _, w := range p.view.Others {
		if w.Wave != 1 && !w.Reaped {
			return true
		}
	}
	return false
}

// maxSilence is how long a canary keeps its new pod without contact.
func (p *planner) maxSilence() time.Duration {
	return max(progressDeadline(p.view.DaemonSet), 2*quietTime)
}

// hasContact does not rely on failed hosts: in a large fleet, an isolated host needs hours to find that all others have failed.
func (p *planner) hasContact() bool {
	last, since := p.view.Contact, p.Memory.Cutoff.Since
	return p.now.Sub(last) < quietTime || !since.IsZero() && last.After(since)
}

// awaitsContactAfter reports whether a canary has had no contact since the end of its soak time. It has not passed then: the status could
// arrive when the contact returns, just before the report that the pod was the cause.
func (p *planner) awaitsContactAfter(end time.Time) bool {
	if p.Memory.Cutoff.For == "" || !p.view.Contact.Before(end) || !p.hasHostsOutsideWave() {
		return false
	}
	if p.hasContact() {
		p.wakeAt(p.now.Add(time.Second))
	}
	return true
}

func (p *planner) beginRestoring() {
	m := p.Memory.afterTurn()
	m.Updating, m.Watch, m.Last, m.Proven = true, watch{}, p.earlierRevisionHere(), ""
	m.Cutoff = cutoff{For: m.Cutoff.For, Since: m.Cutoff.Since, Restored: p.now, Count: m.Cutoff.Count + 1}
	p.Memory = m
	if m.Cutoff.Count >= maxCutoffs {
		p.Memory.Cutoff.Failed, p.Memory.StuckAt = true, p.now
	}
}

// judgeRestoration decides whether the revision has failed, or the host takes its turn again.
func (p *planner) judgeRestoration(hasNewPod, hasOthers, hasContact bool) {
	c := &p.Memory.Cutoff
	if hasNewPod || c.Restored.After(p.now) {
		c.Restored = p.now
	}
	switch {
	case hasContact && p.now.Sub(c.Restored) <= contactReturns:
		c.Failed, p.Memory.StuckAt = true, p.now
	case hasContact || !hasOthers:
		p.endRestoring()
	}
}

// endRestoring leaves the end of the turn to settleTurn, unless the host had no pod to restore. The host may have reported under this view
// that it is done, so it raises its entry before it starts again (clause w).
func (p *planner) endRestoring() {
	if m := &p.Memory; p.isRestoring() {
		m.Cutoff.Restored, m.StuckAt, m.Updating = time.Time{}, time.Time{}, m.Last != ""
		m.Cutoff.Since, m.Away = time.Time{}, p.view.Digest
	}
}

// restorePrevious deletes the pods of the current revision, and then creates a pod of the previous revision if that places this host.
func (p *planner) restorePrevious() {
	for _, pod := range p.pods {
		if p.isCurrent(pod) && !pod.Terminating {
			p.deletePod(pod, ReasonUpdate, fmt.Sprintf("this host has reached no host outside its wave for %s since it got pod %s",
				p.maxSilence(), pod.Name))
		}
	}
	switch {
	case len(p.Actions) > 0:
	case len(p.pods) > 0:
		p.deleteFinished()
	case p.Memory.Last != "":
		p.createPod("restores the previous pod, because this host has lost contact with the other hosts")
	}
}
