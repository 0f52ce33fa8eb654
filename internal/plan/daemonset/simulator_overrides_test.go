package daemonset

import "fmt"

// Overrides in the simulator: the labels of a host put it into a group, and a revision has one pod for each group.

const simGroups = 3

// staleRevision is what a host runs under noOnce after its labels have changed.
const staleRevision = 1 << 20

// simOverride is the state of a host that concerns overrides.
type simOverride struct {
	group       int   // by its present labels
	pod         int   // what it runs, see simVariants
	kept        bool  // that pod was relabeled
	lookingUp   bool  // the digests of the current revision have not arrived
	tried       int   // the last revision that a new pod has run for the soak time, plus one
	provedKept  []int // the revisions that a pod had run for the soak time before it was relabeled
	wasUnplaced bool
}

type simVariants struct {
	// pods returns a number that is equal for equal pods. It is nil if the DaemonSet has no overrides.
	pods            func(revision, group int) int
	kept, regrouped int
}

// addOverrides gives each group a few different pods, so that a revision changes some groups, all or none.
func (s *simulation) addOverrides() {
	var table [16][simGroups]int
	for revision := range table {
		for group := range simGroups {
			table[revision][group] = s.random.IntN(2 + group)
		}
	}
	s.variants.pods = func(revision, group int) int {
		config := revision & 0xff * min(group, 1) // group 0 does not use the ConfigMap
		return table[revision>>8%len(table)][group]<<8 | config
	}
	for _, h := range s.hosts {
		h.group = s.random.IntN(simGroups)
		h.pod = s.podOf(0, h.group)
	}
}

func (s *simulation) podOf(revision, group int) int {
	if s.variants.pods == nil || revision == noPod {
		return revision
	}
	return s.variants.pods(revision, group)
}

// isUnchanged reports whether host i has an older revision, and the current revision has the pod that it runs.
func (s *simulation) isUnchanged(i int) bool {
	h := s.hosts[i]
	current := s.current(h.common)
	return s.variants.pods != nil && h.runs != noPod && current != noPod && h.runs != current && h.pod == s.podOf(current, h.group)
}

func (s *simulation) isUndecided(i int) bool { return s.hosts[i].lookingUp && s.isUnchanged(i) }

func (s *simulation) isKept(i int) bool {
	h := s.hosts[i]
	return h.kept && h.runs != noPod && h.runs == s.current(h.common)
}

// keep relabels the pod of host i if it is unchanged. The agent does so before every plan.
func (s *simulation) keep(i int) {
	h, unchanged := s.hosts[i], s.isUnchanged(i)
	current := s.current(h.common)
	same := unchanged
	if s.without == noRunning && h.runs != noPod && current != noPod && h.runs != current {
		same = s.podOf(h.runs, h.group) == s.podOf(current, h.group)
	}
	if !same || h.updating || h.lookingUp || s.without == noKeep {
		return
	}
	if !unchanged {
		s.flaw = fmt.Sprintf("%s keeps a pod that its revision does not have", simNames[i])
	}
	if h.soaked == h.runs+1 {
		h.provedKept = append(h.provedKept, h.runs)
		h.soaked, h.proved = current+1, current+1
	} else {
		h.soaked = 0
	}
	h.runs, h.kept = current, true
	s.variants.kept++
	s.note("%s relabels its pod for revision %d", simNames[i], current)
}

// disturbOverrides changes the labels of host i, or delays or delivers its digests.
func (s *simulation) disturbOverrides(i int) {
	switch h := s.hosts[i]; {
	case !s.up(i):
	case h.lookingUp || s.chance(4):
		h.lookingUp = !h.lookingUp
		s.note("%s waits for digests: %t", simNames[i], h.lookingUp)
		s.settle(i)
	default:
		s.regroup(i, s.random.IntN(simGroups))
	}
}

// regroup changes the labels of host i, in its turn or not.
func (s *simulation) regroup(i, group int) {
	h := s.hosts[i]
	s.variants.regrouped += int(oneIf(group != h.group))
	h.group = group
	if s.without == noOnce && h.runs != noPod && h.pod != s.podOf(h.runs, group) {
		h.runs = staleRevision
	}
	s.note("%s is in group %d", simNames[i], group)
	s.settle(i)
}

// checkChanged checks a host that starts its update.
func (s *simulation) checkChanged(i int) {
	if s.isUnchanged(i) {
		s.flaw = fmt.Sprintf("%s restarts a pod that does not change", simNames[i])
	}
}

// checkCanary checks a first wave that host i ends: a new pod has run in it, or none of its hosts needs one.
func (s *simulation) checkCanary(i int) {
	c := s.hosts[i].common
	left := ""
	for j, o := range s.hosts {
		switch {
		case simWaves[s.versions[c.version].waves][o.zone] != 1 || !s.view(c).common.isCounted(simNames[j]):
		case o.tried == s.current(c)+1 || !s.within(o.common, c) || o.amnesia:
			return
		case s.facts[s.current(c)].settled&(1<<j) == 0 && !o.wasUnplaced:
			left = simNames[j]
		}
	}
	if left != "" {
		s.flaw = fmt.Sprintf("%s ends the first wave without a new pod, although %s needs one", simNames[i], left)
	}
}
