package daemonset

// The states of a protected update, in the simulator: a host waits for its first pod, keeps its pod until the last wave, or has restored its
// previous pod.

// removedZone has the hosts that lose their pods. It is the last wave in all of simWaves.
const removedZone = simZones

// simProtection is a host's part of these states.
type simProtection struct {
	newlyPlaced bool // it has never had a pod, and no good revision would give it one
	restoring   bool
}

// protect gives some hosts of a new fleet the states of a changing placement.
func (s *simulation) protect() {
	for _, h := range s.hosts {
		switch s.random.IntN(5) {
		case 0, 1:
			h.newlyPlaced, h.runs, h.available = true, noPod, false
		case 2:
			h.zone = removedZone
		}
	}
	s.powers = append(s.powers, (*simulation).restore)
}

// awaitsPod reports whether host i waits for the wave in which it gets its first pod.
func (s *simulation) awaitsPod(i int) bool {
	h := s.hosts[i]
	return h.newlyPlaced && h.runs == noPod && s.isEarly(i)
}

// noteFirstPod checks a host that creates a pod outside of a turn.
func (s *simulation) noteFirstPod(i int) {
	h := s.hosts[i]
	if h.newlyPlaced && s.view(h.common).common.Stage.Waves > 0 {
		s.checkReleased(i)
	}
	h.newlyPlaced = false
}

// removeIfDue removes the pod of host i when the last wave has begun.
func (s *simulation) removeIfDue(i int) {
	h := s.hosts[i]
	stage := s.view(h.common).common.Stage
	if h.zone != removedZone || !h.placed || !stage.isOpen(simLastWave) {
		return
	}
	if stage.Waves > 0 && h.runs != s.current(h.common) {
		s.checkReleased(i)
	}
	s.note("%s removes its pod", simNames[i])
	h.placed, h.runs, h.available, h.restoring = false, noPod, false, false
	h.updating, h.second, h.forgot, h.stuck, h.memory.Updating = false, false, false, false, false
}

// restore lets a canary return to its first revision without a turn. The rule has to be safe whenever it does.
func (s *simulation) restore(i int) {
	h := s.hosts[i]
	isCanary := s.view(h.common).common.Stage.Number == 1 && s.waveOf(i) == 1
	if !s.up(i) || !isCanary || !s.places(i) || h.updating || h.runs <= 0 || h.runs != s.current(h.common) || s.isKept(i) {
		return
	}
	s.note("%s restores its previous pod", simNames[i])
	h.runs, h.pod, h.available, h.soaked, h.failedLate = 0, s.podOf(0, h.group), true, 0, false
	h.restoring, h.memory.Updating, s.late = true, true, true
	s.settle(i)
}

// resume lets a canary that has restored its previous pod take its turn again.
func (s *simulation) resume(i int) bool {
	h := s.hosts[i]
	if !s.up(i) || !h.restoring {
		return false
	}
	s.note("%s has contact again", simNames[i])
	h.restoring, h.memory.Updating = false, false
	if s.without != noRedo {
		h.memory.Away = s.view(h.common).digest
	}
	s.settle(i)
	return true
}
