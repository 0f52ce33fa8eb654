package daemonset

import "slices"

// This file decides whether the peers know this host: clause 7 of docs/design/rollouts.md. A dead peer acknowledges nothing more, so the
// answer has to follow from its last status, however often the view has changed since then.

// maxRosterTags limits AckedViews.Rosters.
const maxRosterTags = 64

// updateAcks brings the memory for clause 7 up to date with the view and the peers' statuses.
func (t Turn) updateAcks(own SelfState, acked AckedViews) AckedViews {
	entry := t.View.Roster[t.Self].Number
	if acked.Entry != entry && (own.LostDisk || acked.Entry == 0 && entry > 1) {
		acked = AckedViews{Unconfirmed: true}
	}
	acked = t.dropStaleAcks(acked)
	acked.Unconfirmed = acked.Unconfirmed && !t.isConfirmed(acked)
	if entry == 0 || !t.View.hasRosterTag() {
		return acked
	}
	if tag := t.Digest.rosterTag(); !slices.Contains(acked.Rosters, tag) {
		acked.Rosters = append(slices.Clip(acked.Rosters[max(0, len(acked.Rosters)-maxRosterTags+1):]), tag)
	}
	if len(t.Peers) > 0 {
		acked.KnownBy = t.knowingDeadPeers(acked)
	} else { // the statuses are not loaded while no update is pending
		acked.KnownBy = t.withoutFormerMembers(acked.KnownBy)
	}
	return acked
}

// dropStaleAcks drops the views that were acknowledged with an earlier entry.
func (t Turn) dropStaleAcks(acked AckedViews) AckedViews {
	if entry := t.View.Roster[t.Self].Number; acked.Entry != entry {
		acked.Entry, acked.Version, acked.Views = entry, Version{}, nil
	}
	return acked
}

// isConfirmed reports whether this host has peers, and all of them know its present entry.
func (t Turn) isConfirmed(acked AckedViews) bool {
	found := false
	for _, node := range t.View.sortedNames() {
		if node == t.Self || !t.View.isCounted(node) {
			continue
		}
		if !acked.hasViewOf(t.Peers[node]) {
			return false
		}
		found = true
	}
	return found
}

// knowingDeadPeers returns the peers that were known to know this host when they had failed, and have not acknowledged the view since.
func (t Turn) knowingDeadPeers(acked AckedViews) []string {
	var peers []string
	for _, node := range t.View.sortedNames() {
		p := t.Peers[node]
		missing := p.Failed || acked.remembers(node) && !p.hasAcked(t.Digest)
		if missing && node != t.Self && !t.View.Roster[node].Out && t.isKnownBy(node, p, acked) {
			peers = append(peers, node)
		}
	}
	return peers
}

// withoutFormerMembers returns the hosts that are still members in the roster.
func (t Turn) withoutFormerMembers(nodes []string) []string {
	var members []string
	for _, node := range nodes {
		if e, listed := t.View.Roster[node]; listed && !e.Out {
			members = append(members, node)
		}
	}
	return members
}

// isKnownBy reports whether a peer has acknowledged a view that contains this host (clause 7).
func (t Turn) isKnownBy(node string, p Peer, acked AckedViews) bool {
	switch {
	case acked.hasViewOf(p), acked.remembers(node): // a and c
		return true
	case acked.Unconfirmed, !p.Told, p.View == Digest{}, !t.View.Version().isAtLeast(p.Version):
		return false
	}
	return slices.Contains(acked.Rosters, p.View.rosterTag()) // b
}

// hasViewOf reports whether this host has acknowledged the peer's last view with its present entry.
func (s AckedViews) hasViewOf(p Peer) bool {
	return p.Told && slices.Contains(s.Views, p.View.clearLapsed())
}

func (s AckedViews) remembers(node string) bool {
	_, found := slices.BinarySearch(s.KnownBy, node)
	return found
}
