package daemonset

import "slices"

// What a host does in the simulator: it listens, speaks, and takes its turn.

// say makes the host's own word, if it has changed, and rules on how it stands.
func (s *simulation) say(i int) {
	h := s.hosts[i]
	s.removeIfDue(i)
	s.keep(i)
	s.record(i)
	h.ruling = s.ask(i)
	h.said, h.memory.Away, h.outbid = h.ruling.Said, h.ruling.Memory.Away, false
	s.recordKnowledge(i)
	if s.without != noPersist || s.chance(8) {
		h.disk = h.common
	}
	last := &h.words[i]
	if next := (simWord{last.sequence, h.runs, s.word(i)}); last.sequence == 0 || *last != next {
		h.sequence++
		next.sequence = h.sequence
		*last = next
	}
	view := s.view(h.common)
	if h.ruling.Acknowledge != view.digest {
		return
	}
	if s.places(i) {
		view.placed |= 1 << i
	}
	for j := range s.hosts {
		peer := h.words[j].peer
		if j == i || !h.regardsAsFailed(j) || s.turn(i).mayHaveApplied(peer) {
			view.heard |= 1 << j
		}
	}
}

// word is how host i stands.
func (s *simulation) word(i int) Peer {
	h := s.hosts[i]
	updating := h.updating && !h.forgot && (s.without != noSecond || !h.second)
	word := Peer{
		Told: true, View: h.ruling.Acknowledge, Version: s.view(h.common).common.Version(), Placed: s.places(i),
		Aside:     h.aside || h.ruling.Abstain || s.isEarly(i) && s.without != noGate,
		Available: h.available && (!updating || h.second), Updating: updating, Stuck: h.stuck,
		Done: h.available && !updating && h.runs == s.current(h.common), SteppedAside: h.ruling.Abstain,
		Kept: s.isKept(i), FailedLate: h.failedLate && !h.available && h.runs == s.current(h.common) && s.places(i),
	}
	word.absent, word.Updating = s.awaitsPod(i), word.Updating || h.restoring
	if s.without == noUpdating && !word.Placed {
		word.Updating = false
	}
	if stage := s.view(h.common).common.Stage; stage.Waves > 0 {
		word.Soaking = h.soaked != h.runs+1 && !stage.IsLast() && (!word.Done || s.turn(i).needsSoak())
		if (h.available && !word.Done || word.absent) && s.isEarly(i) {
			word.Wave = s.turnOf(i, stage)
		}
	}
	return word
}

// raise makes the host's own entry higher than all that was said of it.
func (s *simulation) raise(i int) {
	h := s.hosts[i]
	h.common.roster[i] = max(h.common.roster[i], h.common.exclusions[i]>>1) + 1
	h.common.out &^= 1 << i
	h.common.exclusions[i] = 0 // it is obsolete, and so not part of the view
	s.note("%s raises its entry to %d", simNames[i], h.common.roster[i])
}

// deliver lets host i hear what another one told.
func (s *simulation) deliver(i, from int, state *simState) {
	before := s.hosts[i].simState
	if s.merge(i, from, state) && s.concerned(i, &before) {
		s.settle(i)
	}
}

// concerned reports whether news makes host i ask the rule again. The agent does so only then, see Concerns.
func (s *simulation) concerned(i int, before *simState) bool {
	h := s.hosts[i]
	was, now, current := before.common, h.common, s.current(h.common)
	if was.version != now.version || was.config != now.config || was.exclusions != now.exclusions || was.stage != now.stage || was.upgraded != now.upgraded ||
		was.roster[i] != now.roster[i] || was.isOut(i) != now.isOut(i) {
		return true
	}
	settled := s.isSettled(i)
	pending := !settled
	for j := range h.words {
		if j == i {
			continue
		}
		then, since := h.words[j].class(current), before.words[j].class(current)
		pending = pending || then == ClassPending
		if h.words[j] != before.words[j] && Concerns(settled, since, then) {
			return true
		}
	}
	return pending && (was.roster != now.roster || was.out != now.out) || h.words[i] != before.words[i]
}

// stirs reports whether host i asks the rule again when another one is lost or heard again.
func (s *simulation) stirs(i int) bool {
	h := s.hosts[i]
	return !s.isSettled(i) || slices.ContainsFunc(h.words[:], func(w simWord) bool { return w.class(s.current(h.common)) == ClassPending })
}

func (s *simulation) isSettled(i int) bool {
	h := s.hosts[i]
	current := s.current(h.common)
	old := h.runs != noPod && h.runs != current
	return !old && !s.awaitsPod(i) && !h.updating && !h.stuck && !h.aside && h.common.exclusions == [maxSimHosts]uint16{} &&
		(s.versions[h.common.version].waves == 0 || !slices.ContainsFunc(h.words[:], func(w simWord) bool { return w.class(current) == ClassPending }))
}

// class is what a word is to a host for which a revision is the current one: only whether it is pending matters to the rule.
func (w simWord) class(current int) Class {
	if p := w.peer; p.Told && w.runs != noPod && w.runs != current || p.Updating || p.Stuck || p.FailedLate || p.Aside || p.Soaking {
		return ClassPending
	}
	return ClassDone
}

func (s *simulation) merge(i, from int, state *simState) (changed bool) {
	h := s.hosts[i]
	before, was := h.common, h.common.roster[i]
	s.join(&h.common, &state.common)
	// A host that lost its disk while its containers run hears what it was, or that it is new, from one that knows its own place:
	// two that know nothing would agree with each other.
	if now := h.common.roster[i]; (now > was || was == 0 && state.common.roster[from] > 0) && s.without != noWipe {
		s.raise(i)
		h.outbid = true
	}
	for j := range s.hosts {
		h.unresponsive[j] = h.unresponsive[j] && h.common.roster[j] == before.roster[j]
		if w := &state.words[j]; j != i && w.sequence > h.words[j].sequence {
			if h.unresponsive[j] && w.peer.View != h.words[j].peer.View {
				h.unresponsive[j] = false
			}
			h.words[j], changed = *w, true
		}
	}
	if own, last := &state.words[i], &h.words[i]; own.sequence > last.sequence || own.sequence == last.sequence && *own != *last {
		h.sequence = max(h.sequence, own.sequence) // an earlier life's word is answered above it
		last.sequence, changed = 0, true
	}
	return changed || h.common != before
}

// join adds what another host knows to what one knows.
func (s *simulation) join(mine, theirs *simCommon) {
	before := s.scope(*mine)
	if s.newer(theirs.version, mine.version) {
		mine.version = theirs.version
	}
	if s.newerConfig(theirs.config, mine.config) {
		mine.config = theirs.config
	}
	now := s.scope(*mine)
	if now != before && s.without != noScope {
		mine.exclusions = [maxSimHosts]uint16{}
	}
	if now == s.scope(*theirs) {
		for j, e := range theirs.exclusions {
			mine.exclusions[j] = max(mine.exclusions[j], e)
		}
	}
	if s.compareStages(theirs.stage, mine.stage) > 0 {
		mine.stage = theirs.stage
	}
	mine.upgraded = mine.upgraded || theirs.upgraded
	for j, e := range theirs.roster {
		switch bit := uint8(1) << j; {
		case e > mine.roster[j]:
			mine.roster[j] = e
			mine.out = mine.out&^bit | theirs.out&bit
		case e == mine.roster[j]:
			mine.out |= theirs.out & bit
		}
	}
	for j, e := range mine.exclusions {
		if e>>1 < mine.roster[j] || mine.isOut(j) {
			mine.exclusions[j] = 0 // whoever hears that it is void forgets it
		}
	}
}

// settle does what the host must at once, and lets it say how it stands.
func (s *simulation) settle(i int) {
	h := s.hosts[i]
	if h.common.isOut(i) && s.reaped[i] && !h.down {
		s.raise(i)
	}
	if h.common.roster[i] > 0 && h.common.excluded(i) && !h.mute {
		s.raise(i)
	}
	if h.stuck && (!h.updating || s.scope(h.common) != s.scope(h.started)) {
		h.stuck = false // another version: another deadline
	}
	if h.common.isOut(i) || s.versions[h.common.version].deleted {
		h.runs, h.available, h.updating, h.second, h.forgot, h.memory.Updating = noPod, false, false, false, false, false
	}
	s.say(i)
}

// heard says whether j hears i.
func (s *simulation) heard(i, j int) bool {
	a, b := s.hosts[i], s.hosts[j]
	return a.exists && b.exists && !a.down && !b.down && !a.cut[j]
}

// mayAct says whether host i has something to do that is its own decision.
func (s *simulation) mayAct(i int) bool {
	h := s.hosts[i]
	return s.up(i) && (h.ruling.Start || h.ruling.Raise && !h.mute)
}

// act does as the rule said: it starts, or raises its entry first.
func (s *simulation) act(i int, r Ruling) {
	h := s.hosts[i]
	if r.Raise {
		s.raise(i)
		s.say(i)
		return
	}
	s.note("%s STARTS under version %d, config %d, exclusions %v, roster %v", simNames[i], h.common.version, h.common.config, h.common.exclusions, h.common.roster)
	s.witness(i)
	s.checkChanged(i)
	h.deadShare = s.placedDead(i)
	h.updating, h.forgot, h.started, h.permit, h.memory = true, false, h.common, nil, r.Memory
	h.second = s.versions[h.common.version].surge
	h.ruling.Start = false
}

// finish ends the turn of host i, or brings back a pod that failed.
func (s *simulation) finish(i, revision int) {
	h := s.hosts[i]
	s.finished += int(oneIf(h.updating))
	s.noteFirstPod(i)
	h.runs, h.updating, h.second, h.forgot, h.stuck, h.available, h.memory.Updating = revision, false, false, false, false, true, false
	h.soaked, h.pod, h.kept, h.failedLate = 0, s.podOf(revision, h.group), false, false

	s.note("%s is available with revision %d", simNames[i], h.runs)
	s.settle(i)
}

// exclude lets the present version go on without host j, which host i finds lost.
func (s *simulation) exclude(i, j int) {
	h := s.hosts[i]
	s.late = true
	h.common.exclusions[j] = h.common.roster[j] << 1
	lost := s.lost[s.scope(h.common)]
	lost[j] = max(lost[j], h.common.roster[j])
	s.lost[s.scope(h.common)] = lost
	s.note("%s excludes %s up to entry %d from version %d", simNames[i], simNames[j], h.common.roster[j], h.common.version)
}

// lift lets those that host i knows better of count again.
func (s *simulation) lift(i int, returned []string) {
	h := s.hosts[i]
	for _, node := range returned {
		h.common.exclusions[node[0]-'a'] |= 1
		s.note("%s lifts the exclusion of %s", simNames[i], node)
	}
	if len(returned) > 0 {
		s.settle(i)
	}
}

// restart leaves a host with what is on its disk.
func (s *simulation) restart(i int) {
	h := s.hosts[i]
	if s.without == noPersist {
		h.common = h.disk
	}
	if s.without == noIntent && h.updating {
		h.forgot, h.memory.Updating, h.available = true, false, true
	}
	h.words, h.unresponsive = [maxSimHosts]simWord{}, [maxSimHosts]bool{}
	h.permit, h.lostDisk = nil, h.lostDisk && h.common.roster[i] == 0
	if h.full {
		h.memory.Away, h.said, h.amnesia = Digest{}, AckedViews{}, true
	}
	h.found = StartupState{s.view(h.common).common.Version(), uint64(h.common.roster[i])}
	s.note("the agent of %s restarts", simNames[i])
	s.settle(i)
}

// write makes a version, or the one that another host has written with the same content at the same time.
func (s *simulation) write(i int, c simContent) {
	h := s.hosts[i]
	generation := s.versions[h.common.version].generation + 1
	for k, v := range s.versions {
		if v.generation == generation && v.simContent == c {
			s.adopt(i, uint8(k))
			return
		}
	}
	s.adopt(i, s.version(generation, c))
}

func (s *simulation) adopt(i int, version uint8) {
	h := s.hosts[i]
	h.common.version = version
	if s.without != noScope {
		h.common.exclusions = [maxSimHosts]uint16{}
	}
	s.note("%s writes version %d: %+v of generation %d", simNames[i], version, s.versions[version].simContent, s.versions[version].generation)
	s.settle(i)
}

// configure writes a ConfigMap.
func (s *simulation) configure(i int) {
	h := s.hosts[i]
	s.configs = append(s.configs, simConfig{s.configs[h.common.config].generation + 1, byte(s.random.IntN(8)<<5 | len(s.configs))})
	h.common.config = uint8(len(s.configs) - 1)
	if s.without != noScope {
		h.common.exclusions = [maxSimHosts]uint16{}
	}
	s.note("%s writes config %d", simNames[i], h.common.config)
	s.settle(i)
}
