package daemonset

import (
	"cmp"
	"slices"

	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file chooses the revision of a new pod. It is an earlier revision while a wave, a window or a halt withholds the current one.

// revisionToCreate returns the revision for a new pod. If the host's wave is next, an old pod that did not recover is replaced by the new
// revision: see replacePod.
func (p *planner) revisionToCreate() string {
	held := p.windowRevision()
	switch {
	case p.attempt.phase() == phaseRestoring:
		return p.Memory.Last
	case p.isGated():
		return p.gatedRevision()
	case p.isNewlyPlaced():
		return p.view.Revision
	case held != "":
		return held
	case p.Memory.Halted != "":
		return cmp.Or(p.mostCommonRevision(0), p.view.Fallback, p.view.Revision)
	case p.awaitsWave() && !p.Memory.Anew:
		return cmp.Or(p.mostCommonRevision(0), p.view.Revision)
	}
	return p.view.Revision
}

// gatedRevision returns the revision for a gated host. That is the current revision only if the host or the fleet already runs it, or if
// there is no other revision.
func (p *planner) gatedRevision() string {
	if p.retained != "" {
		return cmp.Or(p.earlierRevisionHere(), p.retained)
	}
	last := p.Memory.Last
	if last == p.view.Revision {
		return last
	}
	if !slices.Contains(p.view.sinceLastGood(), last) {
		last = ""
	}
	return cmp.Or(p.mostCommonRevision(p.ownWave()), last, p.steadyRevision(), p.view.Fallback, p.view.Revision)
}

// steadyRevision returns the current revision if the statuses of other hosts show that the template is not being updated; otherwise "".
func (p *planner) steadyRevision() (revision string) {
	for _, w := range p.others {
		s := &w.Status
		switch {
		case !s.hasPlacedPod() || w.Reaped: // it is no evidence
		case s.Revision != p.view.Revision:
			return ""
		case s.Kept: // the revision may change only this host
		case p.isRestart() || p.view.Common.Stage.Number == 0:
			revision = s.Revision
		}
	}
	return revision
}

// mostCommonRevision returns the earlier revision that is available on most other hosts of this and later waves, or "". It is never
// older than the last good revision, although a host that has missed an update may still run such a revision.
func (p *planner) mostCommonRevision(wave uint) (most string) {
	count := map[string]int{}
	for _, w := range p.others {
		if w.Status.isAvailableWherePlaced() && w.Wave >= wave && !w.Reaped {
			count[w.Status.Revision]++
		}
	}
	for _, revision := range p.view.sinceLastGood() { // the newest is the last
		if count[revision] > 0 && count[revision] >= count[most] {
			most = revision
		}
	}
	return most
}

// sinceLastGood returns Earlier from the newest revision that was available on all hosts; all of Earlier if there is no such revision.
func (v *View) sinceLastGood() []string {
	for i, hash := range slices.Backward(v.Earlier) {
		r := v.revisionNamed(hash)
		if r != nil && revisionmeta.WasAvailable(r) {
			return v.Earlier[i:]
		}
	}
	return v.Earlier
}
