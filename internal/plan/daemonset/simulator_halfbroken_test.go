package daemonset

import "slices"

// Lasting faults that the failure detector does not report: broken pairs, one-way links, hosts that cannot save, and hosts to which no
// connection works.

func (h *simHost) regardsAsFailed(j int) bool { return h.failed[j] || h.unresponsive[j] }

// halfBreak adds such faults, and often starts an update. Links break only while the sound hosts still reach each other through others.
func (s *simulation) halfBreak() {
	switch j := s.random.IntN(len(s.hosts)); s.random.IntN(4) {
	case 0:
		if s.up(j) {
			s.freeze(j)
		}
	case 1:
		s.note("no connection to %s works", simNames[j])
		for i, h := range s.hosts {
			h.cut[j], s.hosts[j].cut[i] = true, true
		}
	}
	for range s.random.IntN(2 * len(s.hosts)) {
		a, b, oneWay := s.random.IntN(len(s.hosts)), s.random.IntN(len(s.hosts)), s.chance(2)
		before := [2]bool{s.hosts[a].cut[b], s.hosts[b].cut[a]}
		if a == b {
			continue
		}
		if s.hosts[a].cut[b], s.hosts[b].cut[a] = true, before[1] || !oneWay; !s.isConnected() {
			s.hosts[a].cut[b], s.hosts[b].cut[a] = before[0], before[1]
			continue
		}
		s.note("the link from %s to %s is broken, in one direction: %t", simNames[a], simNames[b], oneWay)
	}
	if i := s.random.IntN(len(s.hosts)); s.isSound(i) && s.chance(2) {
		s.apply(i)
	}
}

// isSound reports whether a host runs, can save, and has connections.
func (s *simulation) isSound(i int) bool { return s.up(i) && !s.hosts[i].cut[i] }

// isConnected reports whether every sound host reaches all others, directly or through sound hosts.
func (s *simulation) isConnected() bool {
	sound := slices.DeleteFunc(s.numbers(), func(i int) bool { return !s.isSound(i) })
	return !slices.ContainsFunc(sound, func(from int) bool {
		reached := []int{from}
		for k := 0; k < len(reached); k++ {
			for _, j := range sound {
				if s.heard(reached[k], j) && !slices.Contains(reached, j) {
					reached = append(reached, j)
				}
			}
		}
		return len(reached) < len(sound)
	})
}

// losePatience lets the timers of clause 16 expire on all hosts, and reports whether any was running.
func (s *simulation) losePatience() (expired bool) {
	for i, h := range s.hosts {
		if !s.up(i) || s.without == noPatience {
			continue
		}
		awaited := s.turn(i).awaitedPeers(h.ruling.Pending, false)
		for _, node := range awaited {
			h.unresponsive[node[0]-'a'], s.late, expired = true, true, true
			s.note("%s finds %s unresponsive", simNames[i], node)
		}
		if len(awaited) > 0 {
			s.settle(i)
		}
	}
	return expired
}

// isInMinority reports whether host i has to wait because too few hosts are sound: fewer than the half-broken ones that count, or no
// majority although the update skips a host that had acknowledged the version.
func (s *simulation) isInMinority(i int) bool {
	h := s.hosts[i]
	var sound, halfBroken, members int
	skips := false
	for j, o := range s.hosts {
		if h.common.roster[j] == 0 || h.common.isOut(j) {
			continue
		}
		members++
		sound += int(oneIf(s.isSound(j)))
		halfBroken += int(oneIf(!s.isSound(j) && !o.down && !h.common.excluded(j)))
		skips = skips || h.common.excluded(j) && h.words[j].peer.Version.isAtLeast(s.view(h.common).common.Version())
	}
	return sound < halfBroken || skips && 2*sound <= members
}
