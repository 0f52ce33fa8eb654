package daemonset

import "slices"

// This file decides when an update continues without hosts that are alive, or may be. See "Unresponsive hosts" and "Partitions" in
// docs/design/rollouts.md.

// awaitedPeers returns the live peers whose acknowledgment is due. The caller measures for how long, and then sets Peer.Failed.
// pending is whether some pod is of an older revision, and idle whether hosts may hold back their acknowledgments.
func (t Turn) awaitedPeers(pending, idle bool) []string {
	if len(t.Peers) == 0 {
		return nil
	}
	var excluded, behind []string
	current := 1 // this host
	versionIsEnough := !pending || idle
	for _, node := range t.View.sortedNames() {
		p := t.Peers[node]
		switch {
		case node == t.Self || p.Failed || t.View.Roster[node].Out:
			// It is not a live peer.
		case t.View.Excluded(node):
			// It must raise its entry.
			excluded = append(excluded, node)
		case p.hasAcked(t.Digest):
			current++
		case versionIsEnough && p.Told && p.Version == t.View.Version():
			// It need not acknowledge each view of the version.
			current++
		default:
			behind = append(behind, node)
		}
	}
	if len(behind) > current { // this host may be the one that receives nothing
		return excluded
	}
	return append(excluded, behind...)
}

// liftable returns the returned hosts whose exclusions a door may lift. A host that has not received its exclusion is awaited instead: if
// it never does, it would count against the budget for the rest of the update.
func (t Turn) liftable(returned []string) []string {
	return slices.DeleteFunc(slices.Clone(returned), func(node string) bool {
		p := t.Peers[node]
		withholds := p.Told && p.Version == t.View.Version() && p.View == p.View.markLapsed()
		return !p.Failed && !withholds
	})
}

// skippedByMinority returns the excluded hosts that had acknowledged the version, unless a majority has acknowledged the view.
// They may be alive behind a network partition, and have everything that they need to begin their wave.
func (t Turn) skippedByMinority() (skipped []Blocker) {
	for _, node := range sortedKeys(t.View.Exclusions) {
		isExcludedMember := t.View.Excluded(node) && !t.View.Roster[node].Out
		if isExcludedMember && t.mayHaveApplied(t.Peers[node]) {
			skipped = append(skipped, Blocker{node, CodeFailed})
		}
	}
	if len(skipped) == 0 || t.isMajority(func(p Peer) bool { return p.hasAcked(t.Digest) }) {
		return nil
	}
	return skipped
}

// isMajority reports whether this host and the matching peers are more than half of the members, or the half with the first name.
func (t Turn) isMajority(match func(Peer) bool) bool {
	lead := 0
	weight := 3 // the first member weighs more than each of the others, and so decides a tie
	for _, node := range t.View.sortedNames() {
		switch {
		case t.View.Roster[node].Out:
			continue
		case node == t.Self || match(t.Peers[node]):
			lead += weight
		default:
			lead -= weight
		}
		weight = 2
	}
	return lead > 0
}
