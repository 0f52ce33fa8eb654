package daemonset

// completeEarlierMemory derives the fields that releases below level 9 do not save, where their zero value would mean something else.
// "Absent fields" in docs/design/formats.md lists all of them.
func (a *attempt) completeEarlierMemory() {
	m, w := a.m, &a.m.Watch
	if w.exists() && w.Record.Seen.IsZero() {
		w.Record.Seen = latestOf(w.Since, w.Started) // otherwise the pod's start would count as a disruption
		if w.wasAvailable() {
			m.Proven = w.Revision
		}
	}
	isEarlierAttempt := m.Revision == "" && a.hasDeadline()
	if !isEarlierAttempt || m.For.Tag != a.view.Common.Version().Tag {
		return // another version may have another revision, so it begins another attempt
	}
	m.Revision, m.Config = a.view.Revision, a.view.Config
	// For a stuck attempt, Since was the end of the deadline.
	if m.Stuck && m.StuckAt.IsZero() {
		m.StuckAt = m.Since
		m.Since = m.Since.Add(-progressDeadline(a.view.DaemonSet))
		m.HadPod = true
	}
}
