package cluster

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"

	"github.com/picketd/picket/cluster/internal/gossip"
	"github.com/picketd/picket/cluster/internal/wire"
)

// This file has picket's part of memberlist's push/pull, and the exchange of notices that follows it.

// LocalState returns this host's part of a push/pull. Its digests show whether anything is missing.
func (d delegate) LocalState(bool) []byte {
	m := d.m
	state := localState{node: m.config.Node, addr: m.members.ownAddress(), rosterDigest: m.roster.Digest(), keys: m.keys.Fingerprints()}
	if c := m.replicaSync.Load(); c != nil {
		state.replicaDigests = c.digest()
	}
	m.addRosterOffer(&state)
	return encodeLocalState(state)
}

// addRosterOffer adds this host's notice and the summary of its roster, and reports whether they fit.
func (m *Membership) addRosterOffer(state *localState) bool {
	own := m.roster.noticesOf(m.config.Node)[sourceSelf]
	notice, summary := encodeNotice(own), m.roster.encodeSummary()
	if own.Entry == 0 || len(notice)+len(summary) > maxRosterOffer {
		return false
	}
	state.notice, state.summary = notice, summary
	return true
}

func (d delegate) MergeRemoteState(b []byte, _ bool) {
	h, err := decodeLocalState(b)
	if err != nil {
		d.m.stats.malformed.Add(1)
		return
	}
	if len(h.notice) > 0 && h.rosterDigest != d.m.roster.Digest() {
		trySend(d.m.inbox, append([]byte{kindNotices}, h.notice...), &d.m.stats.dropped)
	}
	trySend(d.m.events, any(h), &d.m.stats.dropped)
}

// localState is a host's part of a push/pull.
type localState struct {
	node           string
	addr           netip.AddrPort
	rosterDigest   [32]byte          // of its roster
	replicaDigests [rootsLength]byte // of its replicated sets
	keys           []string          // fingerprints of its gossip keys; the first one encrypts
	// If both hosts send their own notice and the summary of their roster, neither has to request notices, which takes a connection.
	// The hosts of large fleets omit them.
	notice, summary []byte
}

const (
	localStateFormat = 1
	// maxFingerprint bounds the length of a key's fingerprint.
	maxFingerprint = 64
	maxLocalState  = 4 << 10
	// maxRosterOffer leaves room for the other fields, and is enough for about 300 hosts.
	maxRosterOffer = 3 << 10
)

func encodeLocalState(h localState) []byte {
	b := wire.AppendBytes([]byte{localStateFormat}, h.node)
	b = wire.AppendBytes(b, h.addr.String())
	b = append(b, h.rosterDigest[:]...)
	b = append(b, h.replicaDigests[:]...)
	b = binary.AppendUvarint(b, uint64(len(h.keys)))
	for _, key := range h.keys {
		b = wire.AppendBytes(b, key)
	}
	if len(h.summary) > 0 {
		b = wire.AppendBytes(wire.AppendBytes(b, h.notice), h.summary)
	}
	return b
}

func decodeLocalState(b []byte) (localState, error) {
	if len(b) == 0 || len(b) > maxLocalState || b[0] != localStateFormat {
		return localState{}, errors.New("the push/pull message has an unknown format")
	}
	r := &wire.Reader{Rest: b[1:]}
	h := localState{node: string(r.Bytes())}
	addr := string(r.Bytes())
	copy(h.rosterDigest[:], r.Take(uint64(len(h.rosterDigest))))
	copy(h.replicaDigests[:], r.Take(uint64(len(h.replicaDigests))))
	n := r.Uvarint()
	for i := uint64(0); i < n && i < gossip.MaxKeys && !r.Failed; i++ {
		h.keys = append(h.keys, string(r.Bytes()))
	}
	long := slices.ContainsFunc(h.keys, func(key string) bool { return len(key) > maxFingerprint })
	var err error
	h.addr, err = netip.ParseAddrPort(addr)
	if err != nil || r.Failed || n > gossip.MaxKeys || long || h.node == "" || len(h.node) > maxNameLength {
		return localState{}, errors.New("cannot decode the push/pull message")
	}
	if notice, summary := r.Bytes(), r.Bytes(); !r.Failed && len(summary) > 0 {
		h.notice, h.summary = slices.Clone(notice), slices.Clone(summary)
	}
	return h, nil
}

// handleRemoteState compares a peer's digests with the local ones and requests the missing data.
func (m *Membership) handleRemoteState(h localState) {
	m.conflicts.recordProcess(h.node, h.addr)
	if h.node == m.config.Node {
		return // a push/pull with itself, or with a host of the same name
	}
	m.joinedOnce.Do(func() { close(m.joined) })
	m.compareKeys(h)
	if c := m.replicaSync.Load(); c != nil && c.digest() != h.replicaDigests {
		c.differs(h.node)
	}
	if version := m.roster.Version(); h.rosterDigest == m.roster.Digest() {
		m.joins.agreedRoster.Store(version)
		return
	}
	m.stats.exchanges.Add(1)
	m.exchangeNotices(h)
}

// exchangeNotices sends the notices that a peer lacks, if the peer does the same. Otherwise it requests those that this host lacks.
func (m *Membership) exchangeNotices(h localState) {
	ids, err := decodeNoticeIDs(h.summary)
	if err != nil || len(ids) == 0 || !m.addRosterOffer(&localState{}) {
		m.requestNotices(h.node, h.addr)
		return
	}
	ids[m.roster.noticesOf(m.config.Node)[sourceSelf].id()] = true
	m.sendMissing(h.node, h.addr, ids)
}

// requestNotices asks a host for the notices that this host lacks, unless another host is about to send many.
func (m *Membership) requestNotices(node string, addr netip.AddrPort) {
	if m.backlog.isAwaited() {
		return
	}
	if n := m.stats.refusedUnlisted.Load(); n-m.backlog.turnedAway.Swap(n) >= manyUnknown {
		m.backlog.awaitFor(awaitRoster + m.overload.patience())
	}
	b := encodeSummary(m.config.Node, m.members.ownAddress(), m.roster.encodeSummary())
	m.sendAsync(node, addr, append([]byte{kindSummary}, b...))
}

// compareKeys warns if another host has other gossip keys: one of the files may be outdated.
func (m *Membership) compareKeys(h localState) {
	mine := m.keys.Fingerprints()
	m.members.mu.Lock()
	p := m.members.hosts[h.node]
	known := p == nil || slices.Equal(p.keys, h.keys)
	if p != nil {
		p.keys = h.keys // does not count as contact: anyone with the gossip key can send it
	}
	m.members.mu.Unlock()
	if !known && !slices.Equal(mine, h.keys) {
		m.log.Warn("another host has different gossip keys: a key rotation is in progress, or one of the key files is outdated", "node", h.node, "its", h.keys, "mine", mine)
	}
}

// encodeSummary encodes the IDs of a host's notices, with the host's address.
func encodeSummary(node string, addr netip.AddrPort, ids []byte) []byte {
	return append(wire.AppendBytes(wire.AppendBytes(nil, node), addr.String()), ids...)
}

func decodeSummary(b []byte) (node string, addr netip.AddrPort, ids map[noticeID]bool, err error) {
	r := &wire.Reader{Rest: b}
	node = string(r.Bytes())
	addr, err = netip.ParseAddrPort(string(r.Bytes()))
	if err != nil || r.Failed || len(node) > maxNameLength {
		return "", addr, nil, errors.New("cannot decode the member list summary")
	}
	ids, err = decodeNoticeIDs(r.Rest)
	return node, addr, ids, err
}

// answerSummary sends the notices that the peer lacks. It requests none: each side sends its own summary after a push/pull.
func (m *Membership) answerSummary(b []byte) error {
	node, addr, ids, err := decodeSummary(b)
	if err != nil {
		return err
	}
	m.sendMissing(node, addr, ids)
	return nil
}

func (m *Membership) sendMissing(node string, addr netip.AddrPort, has map[noticeID]bool) {
	for _, message := range noticeMessages(m.roster.missingFrom(has)) {
		m.sendAsync(node, addr, message)
	}
}

// fullNoticeMessage is the size above which noticeMessages begins another message.
const fullNoticeMessage = maxLargeMessage / 2

func noticeMessages(notices []Notice) (messages [][]byte) {
	for _, n := range notices {
		if len(messages) == 0 || len(messages[len(messages)-1]) > fullNoticeMessage {
			messages = append(messages, []byte{kindNotices})
		}
		messages[len(messages)-1] = appendNotice(messages[len(messages)-1], n)
	}
	return messages
}
