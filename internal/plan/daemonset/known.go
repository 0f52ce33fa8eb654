package daemonset

import "slices"

// This file decides whether the peers know this host, which it needs for a turn. A dead peer acknowledges nothing more, so the answer has
// to follow from its last status, however often the view has changed since then.

// maxRosterTags limits AckedViews.Rosters.
const maxRosterTags = 64

// updateAcks brings the memory of acknowledged views up to date with the view and the peers' statuses.
func (t Turn) updateAcks(own SelfState, acked AckedViews) AckedViews {
	entry := t.View.Roster[t.Self].Number

	// A host that has lost its disk may have acknowledged views that it no longer remembers. So may a host that has no memory for this
	// DaemonSet, although its entry is not its first.
	lacksMemory := acked.Entry == 0 && entry > 1
	mayHaveForgotten := own.LostDisk || lacksMemory
	if acked.Entry != entry && mayHaveForgotten {
		acked = AckedViews{Unconfirmed: true}
	}
	acked = t.dropStaleAcks(acked)
	acked.Unconfirmed = acked.Unconfirmed && !t.isConfirmed(acked)
	if entry == 0 {
		return acked
	}
	tag := t.Digest.rosterTag()
	if !slices.Contains(acked.Rosters, tag) {
		excess := max(0, len(acked.Rosters)-maxRosterTags+1)
		acked.Rosters = append(slices.Clip(acked.Rosters[excess:]), tag)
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
	entry := t.View.Roster[t.Self].Number
	if acked.Entry != entry {
		acked.Entry = entry
		acked.Version = Version{}
		acked.Views = nil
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
		staysListed := acked.remembers(node) && !p.hasAcked(t.Digest)
		if !p.Failed && !staysListed {
			continue
		}
		isOtherMember := node != t.Self && !t.View.Roster[node].Out
		if isOtherMember && t.isKnownBy(node, p, acked) {
			peers = append(peers, node)
		}
	}
	return peers
}

// withoutFormerMembers returns the hosts that are still members in the roster.
func (t Turn) withoutFormerMembers(nodes []string) []string {
	var members []string
	for _, node := range nodes {
		e, listed := t.View.Roster[node]
		if listed && !e.Out {
			members = append(members, node)
		}
	}
	return members
}

// isKnownBy reports whether a peer has acknowledged a view that contains this host.
func (t Turn) isKnownBy(node string, p Peer, acked AckedViews) bool {
	// Both hosts have acknowledged the peer's last view.
	if acked.hasViewOf(p) {
		return true
	}
	// The peer knew this host when it failed.
	if acked.remembers(node) {
		return true
	}

	// Otherwise the roster tag of the peer's last view decides. A host that may have forgotten a later view cannot rely on that.
	if acked.Unconfirmed {
		return false
	}
	// The peer must have sent a view, for this host's version or an earlier version.
	hasView := p.Told && p.View != Digest{}
	if !hasView || !t.View.Version().isAtLeast(p.Version) {
		return false
	}
	return slices.Contains(acked.Rosters, p.View.rosterTag())
}

// hasViewOf reports whether this host has acknowledged the peer's last view with its present entry.
func (s AckedViews) hasViewOf(p Peer) bool {
	return p.Told && slices.Contains(s.Views, p.View.clearLapsed())
}

func (s AckedViews) remembers(node string) bool {
	_, found := slices.BinarySearch(s.KnownBy, node)
	return found
}
