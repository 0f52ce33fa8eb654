package daemonset

// completeEarlierMemory derives the fields that releases below level 9 do not save, where their zero value would mean something else.
// "Absent fields" in docs/design/formats.md lists all of them.
func (p *planner) completeEarlierMemory() {
	m, w := &p.Memory, &p.Memory.Watch
	if w.Revision != "" && w.Record.Seen.IsZero() {
		w.Record.Seen = latestOf(w.Since, w.Started) // otherwise the pod's start would count as a disruption
		if !w.Until.IsZero() {
			m.Proven = w.Revision
		}
	}
	isEarlierAttempt := m.Revision == "" && !m.Since.IsZero()
	if !isEarlierAttempt || m.For.Tag != p.view.Common.Version().Tag {
		return // another version may have another revision, so it begins another attempt
	}
	m.Revision, m.Config = p.view.Revision, p.view.Config
	if m.Stuck && m.StuckAt.IsZero() { // Since was the end of the deadline
		m.StuckAt, m.Since, m.HadPod = m.Since, m.Since.Add(-progressDeadline(p.view.DaemonSet)), true
	}
}
