package daemonset

import (
	"fmt"
	"slices"
)

// Network partitions during a hold or a soak, and the check that no host starts a revision before its wave is released. The check uses
// the true state of all hosts, not the stage that a door has written.

// simPlan identifies the rollout of one revision through one list of waves.
type simPlan struct {
	revision         int
	waves            uint8
	hold, holdSecond bool
}

// simFacts is what has really happened to a revision so far. Each field has one bit per host.
type simFacts struct {
	settled uint8 // the host ran the revision, or was not placed
	soaked  uint8 // the host ran the revision for the soak time
}

// simCuts counts the partitions that began during a hold and during a soak.
type simCuts struct{ hold, soak int }

func (s *simulation) plan(c simCommon) simPlan {
	v := s.versions[c.version]
	return simPlan{s.current(c), v.waves, v.hold, v.holdSecond}
}

func (c simContent) holds(wave uint) bool { return wave == 1 && c.hold || wave == 2 && c.holdSecond }

// record updates the facts with the state of host i.
func (s *simulation) record(i int) {
	if !s.waved {
		return
	}
	h, revision := s.hosts[i], s.current(s.hosts[i].common)
	h.excused = h.excused || h.aside || !s.places(i)
	h.wasUnplaced = h.wasUnplaced || !s.places(i)
	facts := s.facts[revision]
	// A pod on a host that is not placed decides nothing.
	if h.runs == revision || !s.places(i) {
		facts.settled |= 1 << i
	}
	if h.proved == revision+1 {
		facts.soaked |= 1 << i
	}
	s.facts[revision] = facts
}

// release records that all waves before the given stage may start.
func (s *simulation) release(i int, number uint) {
	plan := s.plan(s.hosts[i].common)
	s.released[plan] = max(s.released[plan], number/2+1)
}

// releaseIfDue releases the waves that the facts allow when door i writes a stage without a user.
func (s *simulation) releaseIfDue(i int, from Stage, number uint) {
	c := s.hosts[i].common
	if s.isOver(c) {
		s.release(i, number)
		return
	}
	wave, _ := from.currentWave()
	for ; wave < number/2+1 && s.mayPass(c, wave); wave++ {
		if wave <= max(s.released[s.plan(c)], 1) {
			s.release(i, 2*wave)
		}
	}
}

// belongs reports whether host j is in the roster and can return: it has not left and was not deleted.
func (s *simulation) belongs(c simCommon, j int) bool {
	return c.roster[j] > 0 && (!c.isOut(j) || s.reaped[j])
}

// isOver reports whether no host is left to update, reachable or not.
func (s *simulation) isOver(c simCommon) bool {
	for j := range s.hosts {
		if s.belongs(c, j) && s.facts[s.current(c)].settled&(1<<j) == 0 {
			return false
		}
	}
	return true
}

// mayPass reports whether a wave may end, or be skipped, without a user.
func (s *simulation) mayPass(c simCommon, wave uint) bool {
	v, facts := s.versions[c.version], s.facts[s.current(c)]
	var tried, waiting, unreachable bool
	for j, h := range s.hosts {
		if simWaves[v.waves][h.zone] != wave || !s.belongs(c, j) {
			continue
		}
		left := facts.settled&(1<<j) == 0 && !h.excused
		tried = tried || facts.soaked&(1<<j) != 0
		waiting = waiting || left || !s.late && h.kept && h.runs == s.current(c)
		unreachable = unreachable || left && !c.isOut(j) && c.excluded(j)
	}
	if wave == 1 {
		return tried && !v.hold
	}
	return !(v.holds(wave) && waiting) && (tried || !unreachable)
}

// checkReleased checks a host that starts its update.
func (s *simulation) checkReleased(i int) {
	c := s.hosts[i].common
	if wave := s.waveOf(i); wave > max(s.released[s.plan(c)], 1) {
		s.flaw = fmt.Sprintf("%s of wave %d starts, and that wave was not released", simNames[i], wave)
	}
}

// recreated returns the revision of a pod that host i creates outside of its turn. The planner's side of this is in early_test.go.
func (s *simulation) recreated(i, revision int) int {
	h := s.hosts[i]
	stage := s.view(h.common).common.Stage
	if next, _ := stage.currentWave(); stage.Waves == 0 || s.waveOf(i) <= next || revision != s.current(h.common) {
		return revision
	}
	return max(h.runs, 0)
}

// cutInWave lets the update run until a host of the open wave has the new revision. Then it partitions the network, and both sides
// notice that and continue for a while. If the network is partitioned already, it heals it.
func (s *simulation) cutInWave(i int) {
	if slices.ContainsFunc(s.hosts, func(h *simHost) bool { return h.cut != [maxSimHosts]bool{} }) {
		s.split(i)
		s.notice()
		return
	}
	for range 12 {
		if canary := slices.IndexFunc(s.numbers(), s.isOnTrial); canary >= 0 && !s.chance(4) {
			s.isolate(canary)
			return
		}
		s.talk()
	}
}

// isOnTrial reports whether host i runs the new revision in the open wave, which is held or has a soak time left.
func (s *simulation) isOnTrial(i int) bool {
	h := s.hosts[i]
	stage := s.view(h.common).common.Stage
	wave, open := stage.currentWave()
	return s.up(i) && open && !stage.IsLast() && s.waveOf(i) == wave && h.available && !h.updating && h.runs == s.current(h.common) &&
		(h.soaked != h.runs+1 || s.versions[h.common.version].holds(wave))
}

// isolate separates a host from all others, or from some.
func (s *simulation) isolate(canary int) {
	if s.versions[s.hosts[canary].common.version].holds(s.waveOf(canary)) {
		s.cuts.hold++
	} else {
		s.cuts.soak++
	}
	side := uint64(1) << canary
	if s.chance(2) {
		side |= s.random.Uint64()
	}
	for i, h := range s.hosts {
		for j := range s.hosts {
			h.cut[j] = side>>i&1 != side>>j&1
		}
	}
	s.flight, s.late = nil, true
	s.note("THE NETWORK IS CUT IN THE WAVE OF %s: %b", simNames[canary], side&(1<<len(s.hosts)-1))
	for range 1 + s.random.IntN(6) {
		s.notice()
		s.talk()
	}
}

// notice runs the failure detector of every host.
func (s *simulation) notice() {
	for i, h := range s.hosts {
		if !s.up(i) {
			continue
		}
		for j := range s.hosts {
			h.failed[j] = i != j && !s.heard(j, i)
		}
		s.say(i)
		s.doubt(i)
	}
}

// talk runs one round in which every host receives the state of the hosts that it can reach, and then acts.
func (s *simulation) talk() {
	for i := range s.hosts {
		for j, o := range s.hosts {
			if i != j && s.up(i) && s.heard(j, i) {
				s.deliver(i, j, &o.simState)
			}
		}
	}
	for i := range s.hosts {
		if s.flaw = s.broken(); s.flaw == "" {
			s.proceed(i)
		}
	}
}
