package daemonset

// This file decides which failed hosts an update may continue without, and which exclusions are wrong. See "Unreachable hosts" in
// docs/design/rollouts.md.

// lostHosts returns the hosts that a door may exclude: they have failed, and the version cannot be the cause.
func (t Turn) lostHosts() []string {
	var lost []string
	for _, node := range t.View.sortedNames() {
		p := t.Peers[node]
		if node == t.Self || !p.Failed || !t.View.isCounted(node) {
			continue
		}
		// No host is excluded twice with the same entry.
		if t.View.isLifted(node) {
			continue
		}
		// A host that has the version may still be excluded if it failed before any wave could change its pod.
		failedBeforeWave := t.isUntouched(p) && t.View.Stage.isAhead(p.Wave)
		if !t.mayHaveApplied(p) || failedBeforeWave {
			lost = append(lost, node)
		}
	}
	return lost
}

// mayHaveApplied reports whether the version may be the cause of a host's failure: the host was in its turn, or had acknowledged the version.
func (t Turn) mayHaveApplied(p Peer) bool {
	if p.Updating {
		return true
	}
	return p.Told && p.Version.isAtLeast(t.View.Version())
}

// returnedHosts returns the excluded hosts that are reachable or have acknowledged the version, which the excluding door did not know.
// If no host knows this, the update continues; rollouts.md describes which guarantees are lost then.
func (t Turn) returnedHosts() []string {
	var returned []string
	for _, node := range sortedKeys(t.View.Exclusions) {
		if node == t.Self || t.View.Roster[node].Out || !t.View.Excluded(node) {
			continue
		}
		p := t.Peers[node]
		mayBeBrokenByUpdate := t.mayHaveApplied(p) && !t.isUntouched(p)
		if !p.Failed || mayBeBrokenByUpdate {
			returned = append(returned, node)
		}
	}
	return returned
}
