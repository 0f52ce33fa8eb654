package daemonset

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Updates in waves, in the simulator: every host has a zone, and a version says which wave a zone is.

const simZones = 3

// simWaves has the wave of each zone. The last one is that of all others.
var simWaves = [...][simZones + 1]uint{{}, {1, 2, 3, 3}, {3, 2, 1, 3}, {1, 2, 2, 3}, {1, 1, 3, 3}}

const simLastWave = 3

// simFailed is the bit of simStage.number for a wave that has failed its check.
const simFailed = 0x80

// simStage is the stored stage: the version and config that it was written under, and its number.
type simStage struct {
	version, config uint8
	epoch, number   uint8
	stored          bool
}

// compareStages orders them as the store does.
func (s *simulation) compareStages(a, b simStage) int {
	if !a.stored || !b.stored {
		return int(oneIf(a.stored)) - int(oneIf(b.stored))
	}
	x, y := s.versions[a.version], s.versions[b.version]
	return cmp.Or(
		cmp.Compare(x.generation, y.generation), cmp.Compare(x.hash, y.hash), cmp.Compare(s.configs[a.config].generation, s.configs[b.config].generation),
		cmp.Compare(a.epoch, b.epoch), cmp.Compare(a.number, b.number), cmp.Compare(a.config, b.config),
	)
}

// isOf reports whether a stage is that of a host's revision and waves.
func (s *simulation) isOf(stage simStage, c simCommon) bool {
	a, b := s.versions[stage.version], s.versions[c.version]
	return stage.stored && (s.without == noBound || a.revision == b.revision && stage.config == c.config && a.waves == b.waves && a.hold == b.hold && a.holdSecond == b.holdSecond)
}

func (s *simulation) stageOf(c simCommon) Stage {
	if s.versions[c.version].waves == 0 {
		return Stage{}
	}
	stage := Stage{Waves: simLastWave, Stored: fmt.Sprint(c.stage)}
	if s.isOf(c.stage, c) {
		stage.Number, stage.Failed = uint(c.stage.number&^simFailed), c.stage.number&simFailed != 0
		stage.Inherited = c.stage.version != c.version && s.without != noInherit
	}
	return stage
}

func (s *simulation) waveOf(i int) uint {
	h := s.hosts[i]
	return simWaves[s.versions[h.common.version].waves][h.zone]
}

// turnOf returns the wave that host i waits for.
func (s *simulation) turnOf(i int, stage Stage) uint {
	if wave := s.waveOf(i); stage.isAhead(wave) {
		return wave
	}
	return simLastWave
}

// isHeldByWave reports whether host i has to wait for its wave.
func (s *simulation) isEarly(i int) bool {
	h := s.hosts[i]
	through := h.available && h.runs == s.current(h.common) && h.soaked == h.runs+1
	return s.places(i) && (!h.updating || h.forgot) && !h.restoring && !through && !s.view(h.common).common.Stage.isOpen(s.waveOf(i))
}

// part returns what arrives of a state: hosts hear statuses, objects and the roster by different ways.
func (s *simulation) part(to int, state *simState) *simState {
	if !s.waved || s.chance(2) {
		return state
	}
	own, part := &s.hosts[to].simState, *state
	switch s.random.IntN(3) {
	case 0:
		part.common = own.common
	case 1:
		part.common.roster, part.common.out = own.common.roster, own.common.out
	case 2:
		part.words = own.words
	}
	return &part
}

// ripen lets time pass: a pod has been available for long enough, or a stage is through and a door writes the next.
func (s *simulation) ripen(i int) {
	for k := range s.hosts {
		j := (i + k) % len(s.hosts)
		if s.soak(j) || s.advance(j) {
			return
		}
	}
}

func (s *simulation) soak(i int) bool {
	h := s.hosts[i]
	if !s.up(i) || !h.available || h.updating || h.runs != s.current(h.common) || h.soaked == h.runs+1 || s.versions[h.common.version].waves == 0 {
		return false
	}
	h.soaked, h.proved = h.runs+1, h.runs+1
	if !h.kept {
		h.tried = h.proved
	}
	s.note("%s has run its revision for the soak time", simNames[i])
	s.settle(i)
	return true
}

// advance lets host i write the next stage, if the present one is through.
func (s *simulation) advance(i int) bool {
	h := s.hosts[i]
	if !s.up(i) || h.common.roster[i] == 0 || h.common.isOut(i) || len(h.ruling.Returned) > 0 {
		return false
	}
	t, self, v := s.turn(i), h.words[i].peer, s.versions[h.common.version]
	self.Old = h.runs != noPod && h.runs != s.current(h.common) || self.absent && s.without != noFirstPod
	self.Home = s.waveOf(i)
	for name, p := range t.Peers {
		switch s.without {
		case noWait:
			p.Done = true
		case noStage:
			p.View = t.Digest
		case noSoak:
			p.Soaking = false
		case noLeft:
			if t.View.Excluded(name) {
				p = Peer{Told: true, Version: t.View.Version()}
			}
		case noHome:
			p.Home = 1
		case noCanary:
			p.Kept = p.Kept && p.Home != 1
		case noKeptGate:
			if p.Kept && p.Home != 1 {
				p.Home = 0
			}
		}
		t.Peers[name] = p
	}
	stage := t.View.Stage
	wave, open := stage.currentWave()
	if s.without == noTrial && t.allowsStageEnd(self, open) {
		self = Peer{Told: true, View: t.Digest, Done: true, Version: t.View.Version(), Placed: true, Old: self.Old, Home: wave}
	}
	var waves [simLastWave]Wave
	for k := range waves {
		waves[k] = Wave{Soak: time.Minute, Hold: v.holds(uint(k+1)) && s.without != noHold}
	}
	number, ok := t.nextStage(self, waves[:], false)
	if !ok {
		return false
	}
	if s.without == noShut && number%2 == 0 {
		number++
	}
	if number < 2*stage.Waves-1 { // else nobody is left to update, or the last wave is next
		s.judge(i, stage)
	}
	s.releaseIfDue(i, stage, number)
	s.open(i, number)
	return true
}

// open writes a stage on host i, for the revision and the waves that it knows.
func (s *simulation) open(i int, number uint) {
	h := s.hosts[i]
	next := simStage{version: h.common.version, config: h.common.config, number: uint8(number), stored: true}
	if s.compareStages(next, h.common.stage) < 0 {
		if next.epoch = h.common.stage.epoch + 1; s.compareStages(next, h.common.stage) < 0 {
			return // it belongs to a version that this host has not heard of yet
		}
	}
	h.common.stage = next
	s.note("%s writes stage %d of version %d", simNames[i], number, h.common.version)
	s.settle(i)
}

// judge looks at a wave that host i ends, by what is true and not by what it has heard.
func (s *simulation) judge(i int, stage Stage) {
	h := s.hosts[i]
	wave, open := stage.currentWave()
	if !open {
		return
	}
	if s.versions[h.common.version].holds(wave) {
		s.flaw = fmt.Sprintf("a user was to be asked before wave %d ends", wave)
	}
	tried := false
	waves := simWaves[s.versions[h.common.version].waves]
	for j, o := range s.hosts {
		if !o.exists || h.common.roster[j] == 0 || h.common.isOut(j) || h.common.excluded(j) {
			continue
		}
		through, knows := o.proved == s.current(h.common)+1, s.within(o.common, h.common) // whatever happened to its pod later
		tried = tried || through || !knows
		if knows && s.places(j) && !through && !o.aside && waves[o.zone] == wave && !s.late {
			s.flaw = fmt.Sprintf("%s ends wave %d, and %s is not through", simNames[i], wave, simNames[j])
		}
	}
	if wave == 1 {
		s.checkCanary(i)
	}
	if !tried && wave == 1 {
		s.flaw = fmt.Sprintf("%s ends the first wave, and nobody has tried the revision", simNames[i])
	}
}

// follow looks at a host that starts: its wave is open in its own view, and no host of another one is updating.
func (s *simulation) follow(i int) {
	h := s.hosts[i]
	stage := s.view(h.common).common.Stage
	if stage.Waves == 0 {
		return
	}
	s.ahead(i)
	s.checkReleased(i)
	if !stage.isOpen(s.waveOf(i)) || stage.Failed {
		s.flaw = fmt.Sprintf("%s starts, and its wave is not open", simNames[i])
	}
	for j, o := range s.hosts {
		if j == i || !o.updating {
			continue
		}
		x, y, last, first := i, j, h.common, o.started // of the two views, the later one counts
		if s.within(last, first) {
			x, y, last, first = j, i, first, last
		}
		waves, stage := simWaves[s.versions[last.version].waves], s.view(last).common.Stage
		if last.exclusions[y] > 0 || last.isOut(y) || !s.within(first, last) && (first.exclusions[x] > 0 || first.isOut(x)) {
			continue // the version has gone on without one of them, and it was not asked when a wave ended
		}
		if !stage.isOpen(waves[s.hosts[x].zone]) || !stage.isOpen(waves[s.hosts[y].zone]) {
			s.flaw = fmt.Sprintf("%s starts while %s is updating, and they are of two waves", simNames[i], simNames[j])
		}
	}
}

// ahead looks at a host that starts: those of earlier waves that know no more than it does are through.
func (s *simulation) ahead(i int) {
	h := s.hosts[i]
	stage, waves := s.view(h.common).common.Stage, simWaves[s.versions[h.common.version].waves]
	if stage.Waves == 0 || s.late || s.partial || h.common.exclusions != [maxSimHosts]uint16{} {
		return
	}
	wave, _ := stage.currentWave()
	for j, o := range s.hosts {
		// Relabeling needs no stage, so a return to a revision can inherit the stage that the host was through under.
		through := o.proved == s.current(h.common)+1 || stage.Inherited && slices.Contains(o.provedKept, s.current(h.common))
		if waves[o.zone] < wave && o.exists && s.within(o.common, h.common) && !through && !o.aside {
			s.flaw = fmt.Sprintf("%s starts ahead of %s, which is of an earlier wave", simNames[i], simNames[j])
		}
	}
}

// relabel moves a host to another zone.
func (s *simulation) relabel(i int) {
	if h := s.hosts[i]; s.up(i) && s.waved && !h.updating {
		h.zone, s.late = s.random.IntN(simZones), true
		s.note("%s is in zone %d", simNames[i], h.zone)
		s.settle(i)
	}
}

// promote is a user who ends the open wave, or all.
func (s *simulation) promote(i int) {
	h := s.hosts[i]
	if !s.up(i) || h.common.roster[i] == 0 || h.common.isOut(i) {
		return
	}
	if number, ok := s.view(h.common).common.Stage.Promoted(s.chance(3)); ok {
		s.late = true
		s.note("a user ends a wave on %s", simNames[i])
		s.release(i, number)
		s.open(i, number)
	}
}

// failCheck is a door whose queries have failed for the open wave.
func (s *simulation) failCheck(i int) {
	h := s.hosts[i]
	if stage := s.view(h.common).common.Stage; s.up(i) && h.common.roster[i] > 0 && !h.common.isOut(i) && stage.Number%2 == 1 && !stage.IsLast() {
		s.late = true
		s.open(i, stage.Number|simFailed)
	}
}

// toggleWindow opens or closes the maintenance window, by the clock of one host or of all.
func (s *simulation) toggleWindow(i int) {
	closed, all := !s.hosts[i].closed, s.chance(2)
	for j, h := range s.hosts {
		if all || j == i {
			s.note("the window of %s is closed: %t", simNames[j], closed)
			if h.closed, h.permit = closed, nil; s.up(j) {
				s.settle(j)
			}
		}
	}
}

// wavePowers are what else may happen in an update in waves.
var wavePowers = []func(*simulation, int){(*simulation).relabel, (*simulation).promote, (*simulation).failCheck}

// askUser lets a user go on where the update asks for one.
func (s *simulation) askUser() (asked bool) {
	for i, h := range s.hosts {
		stage := s.view(h.common).common.Stage
		if s.up(i) && s.places(i) && stage.Waves > 0 && (stage.Failed || stage.Number == 1 || stage.Number == 3 && s.versions[h.common.version].holdSecond) {
			s.release(i, stage.Number+1)
			s.open(i, stage.Number+1)
			return true
		}
	}
	return false
}
