package daemonset

import (
	"fmt"
	"math/bits"
	"slices"
)

// The end of a schedule with hosts that stay dead or half-broken: the others have to finish the update as long as the budget has room. The check uses what
// has happened to the hosts, not the rule's memory of it.

// members returns the hosts in a roster, as bits.
func (c simCommon) members() (set uint8) {
	for j, entry := range c.roster {
		if entry > 0 {
			set |= 1 << j
		}
	}
	return set
}

// recordKnowledge records the roster that host i has just decided with.
func (s *simulation) recordKnowledge(i int) {
	h := s.hosts[i]
	h.rosters[h.common.members()] = true
	if h.ruling.Abstain {
		h.excused, s.late = true, true // it may miss its wave
	}
}

// placedDead returns the peers that have failed for host i, and last reported that its version is placed on them, as bits.
func (s *simulation) placedDead(i int) (set uint8) {
	h := s.hosts[i]
	view := s.view(h.common).common
	for j := range s.hosts {
		if p := h.words[j].peer; h.regardsAsFailed(j) && p.Placed && p.Version == view.Version() && view.isCounted(simNames[j]) {
			set |= 1 << j
		}
	}
	return set
}

// outlive ends all faults, but leaves dead hosts dead, and may add lasting faults (halfBreak). It reports the hosts that stay on an older
// revision although they need not.
func (s *simulation) outlive() (wrong string) {
	if slices.ContainsFunc(s.hosts, func(h *simHost) bool { return h.mute }) {
		return ""
	}
	if i := slices.IndexFunc(s.hosts, func(h *simHost) bool { return h.updating && !h.down }); i >= 0 && s.chance(2) {
		s.crash(i)
		s.reboot(s.random.IntN(len(s.hosts)))
		s.arriveNew(0)
	}
	dead := slices.ContainsFunc(s.hosts, func(h *simHost) bool { return h.down })
	halfBroken := slices.ContainsFunc(s.hosts, func(h *simHost) bool { return h.frozen }) || s.without == intact && s.chance(3)
	if !dead && !halfBroken {
		return ""
	}
	s.patient = s.chance(4)
	if s.heal(false); halfBroken {
		s.halfBreak()
	}
	before := s.finished
	s.converse()
	if dead {
		s.outlived = s.finished - before
	}
	if halfBroken {
		s.outgrown = s.finished - before
	}
	for i := range s.hosts {
		if s.behind(i) && s.isSound(i) && s.hosts[i].common.roster[i] > 0 && !s.isEarly(i) && !s.mustWaitForDead(i) {
			wrong += fmt.Sprintf(" %s beside dead hosts", simNames[i])
			s.note("%s waits: %v, unknown to %q", simNames[i], s.hosts[i].ruling.Blockers, s.hosts[i].ruling.Stranger)
		}
	}
	return wrong
}

// excludeDead lets host i exclude all hosts that it may.
func (s *simulation) excludeDead(i int) {
	if lost := s.hosts[i].ruling.Lost; len(lost) > 0 && !s.patient {
		for _, node := range lost {
			s.exclude(i, int(node[0]-'a'))
		}
		s.settle(i)
	}
}

// mustWaitForDead reports whether dead and half-broken hosts use up the budget of host i, or one of them is stuck, may not know it, or may have begun a
// turn in another wave since the stage was written.
func (s *simulation) mustWaitForDead(i int) bool {
	h := s.hosts[i]
	view := s.view(h.common)
	if s.isInMinority(i) {
		return true
	}
	dead, placed := 0, s.placedDead(i)
	for j, o := range s.hosts {
		switch p := h.words[j].peer; {
		case !view.common.isCounted(simNames[j]):
		case s.isSound(j):
			placed |= uint8(oneIf(s.places(j))) << j
		case p.Stuck && p.View == view.digest, p.FailedLate && p.Version == view.common.Version(), !s.canTellItIsKnown(h, p):
			return true
		case view.common.Stage.Inherited && !view.common.Stage.isOpen(simWaves[s.versions[h.common.version].waves][o.zone]) &&
			(p.Updating || p.Version != view.common.Version()):
			return true
		default:
			dead++
		}
	}
	return dead >= s.versions[h.common.version].allowed(bits.OnesCount8(placed))
}

// canTellItIsKnown reports whether a peer's last status is of no later version, and of a roster with hosts that h has had too.
func (s *simulation) canTellItIsKnown(h *simHost, p Peer) bool {
	if h.amnesia || !p.Told || !s.view(h.common).common.Version().isAtLeast(p.Version) {
		return false
	}
	for c, view := range s.views { // all views with one digest have the same roster
		if view.digest == p.View.clearLapsed() {
			return h.rosters[c.members()] && c.members()&(1<<slices.Index(s.hosts, h)) != 0
		}
	}
	return false
}
