package cluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/picketd/picket/cluster/internal/gossip"
	"github.com/picketd/picket/cluster/internal/wire"
)

// The kinds of messages, in the first byte of each.
const (
	kindNotices  = 1  // notices of the roster
	kindConflict = 2  // another host uses the receiver's name
	kindSummary  = 3  // IDs of the sender's notices
	kindUser     = 16 // a broadcast of the agent
)

// delegate receives memberlist's callbacks. memberlist holds its own locks and calls from its packet loop, so nothing here may
// block, call memberlist or write to disk: the loop does that. Only MergeRemoteState has its own goroutine.
type delegate struct{ m *Membership }

// NodeMeta returns the metadata of this host's alive messages. encodeMeta has checked its size.
func (d delegate) NodeMeta(int) []byte { return *d.m.incarnation.meta.Load() }

// NotifyMsg copies the message, because memberlist reuses the buffer.
func (d delegate) NotifyMsg(b []byte) {
	m := d.m
	m.stats.received.Add(1)
	switch {
	case len(b) == 0 || len(b) > maxLargeMessage:
		m.stats.malformed.Add(1)
	case b[0] == kindUser && len(b) > gossip.PacketSize:
		m.stats.malformed.Add(1) // broadcasts are small, so this came over a stream
	case b[0] == kindUser:
		trySend(m.userMessages, slices.Clone(b[1:]), &m.stats.dropped)
	case len(b) > gossip.PacketSize:
		trySend(m.largeInbox, slices.Clone(b), &m.stats.dropped)
	default:
		trySend(m.inbox, slices.Clone(b), &m.stats.dropped)
	}
}

// trySend sends without blocking, and counts the value as dropped if the channel is full.
func trySend[T any](to chan<- T, v T, dropped *atomic.Uint64) {
	select {
	case to <- v:
	default:
		dropped.Add(1)
	}
}

func (d delegate) GetBroadcasts(overhead, limit int) [][]byte {
	return d.m.queues.GetBroadcasts(overhead, limit)
}

// LocalState returns this host's part of a push/pull. It contains only digests, which show whether anything is missing.
func (d delegate) LocalState(bool) []byte {
	m := d.m
	state := localState{node: m.config.Node, addr: m.members.ownAddress(), rosterDigest: m.roster.Digest(), keys: m.keys.Fingerprints()}
	if c := m.replicaSync.Load(); c != nil {
		state.replicaDigests = c.digest()
	}
	return encodeLocalState(state)
}

func (d delegate) MergeRemoteState(b []byte, _ bool) {
	h, err := decodeLocalState(b)
	if err != nil {
		d.m.stats.malformed.Add(1)
		return
	}
	trySend(d.m.events, any(h), &d.m.stats.dropped)
}

// run is the loop that handles messages and events. Only it writes other hosts' notices to disk.
func (m *Membership) run() {
	for {
		select {
		case b := <-m.inbox:
			m.handleMessage(b)
		case b := <-m.largeInbox:
			awaited := m.backlog.isAwaited() && b[0] == kindNotices
			if m.handleMessage(b); awaited {
				m.backlog.awaitFor(awaitMoreNotices)
			}
		case e := <-m.events:
			m.handleEvent(e)
		case <-m.ctx.Done():
			return
		}
	}
}

func (m *Membership) handleMessage(b []byte) {
	var err error
	switch b[0] {
	case kindNotices:
		err = m.mergeNotices(b[1:])
	case kindConflict:
		err = m.conflicts.receiveConflict(b[1:])
	case kindSummary:
		err = m.answerSummary(b[1:])
	default:
		err = fmt.Errorf("unknown message type %d", b[0])
	}
	if err != nil {
		m.stats.malformed.Add(1)
		m.log.Debug("cannot process a gossip message from another host", "error", err)
	}
}

func (m *Membership) handleEvent(event any) {
	switch e := event.(type) {
	case localState:
		m.handleRemoteState(e)
	case conflict:
		m.conflicts.reportConflict(e, m.list.SendToAddress)
	case deadReport:
		m.deaths.running.Go(func() { m.deaths.confirmDeath(e) })
	case otherIncarnation:
		if err := m.supersedeIncarnation(e); err != nil {
			m.log.Error("cannot increase this host's incarnation number", "error", err)
		}
	}
}

// maxRelayed bounds the notices that are relayed by gossip at once. Push/pulls spread larger batches.
const maxRelayed = 64

// maxRelayedJoins is the backlog up to which the first notices of new hosts are relayed. Only two notices fit into a packet, and a host that
// receives the gossip of an unlisted host requests its notice (hasOverdueNotice).
const maxRelayedJoins = 8

// mergeNotices merges notices and gossips the new ones.
func (m *Membership) mergeNotices(b []byte) error {
	notices, unread, err := decodeNotices(b)
	m.stats.malformed.Add(unread)
	if err != nil {
		return err
	}
	changed, refused, err := m.roster.Merge(notices)
	m.stats.addRefusals(refused)
	if err != nil {
		m.log.Error("cannot save changes to the member list", "error", err) // the notices in changed are in effect nevertheless
	}
	for _, n := range changed {
		if n.source() == sourceSelf {
			m.recheckClaim(n.Node)
		}
	}
	if len(changed) == 0 {
		return nil
	}
	if len(changed) <= maxRelayed {
		for _, n := range changed {
			if !n.isFirst() || len(changed)+m.queues.Roster.NumQueued() <= maxRelayedJoins {
				m.gossipNotice(n)
			}
		}
	}
	if err := m.announcer.updateOwnNotice(); err != nil {
		m.log.Error("cannot update this host's entry in the member list", "error", err)
	}
	m.notifyChanged()
	return nil
}

// gossipNotice gossips a notice, and passes it to the Replication. An oversized notice is counted, and left to push/pulls.
func (m *Membership) gossipNotice(n Notice) {
	if c := m.replicaSync.Load(); c != nil {
		c.noticed(n)
	}
	name := fmt.Sprintf("%d/%d/%s", n.source(), n.Issued, n.Node) // notices with an older certificate do not replace newer ones
	if err := m.queues.Add(&m.queues.Roster, name, kindNotices, encodeNotice(n)); err != nil {
		m.log.Warn("cannot gossip a member list update; it will spread with the periodic state exchange", "node", n.Node, "error", err)
	}
}

// localState is a host's part of a push/pull.
type localState struct {
	node           string
	addr           netip.AddrPort
	rosterDigest   [32]byte          // of its roster
	replicaDigests [rootsLength]byte // of its replicated sets
	keys           []string          // fingerprints of its gossip keys; the first one encrypts
}

const (
	localStateFormat = 1
	// maxFingerprint bounds the length of a key's fingerprint.
	maxFingerprint = 64
	maxLocalState  = 4 << 10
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
	if h.addr, err = netip.ParseAddrPort(addr); err != nil || r.Failed || n > gossip.MaxKeys || long || h.node == "" || len(h.node) > maxNameLength {
		return localState{}, errors.New("cannot decode the push/pull message")
	}
	return h, nil
}

// handleRemoteState compares a peer's digests with the local ones and requests the missing data.
func (m *Membership) handleRemoteState(h localState) {
	if h.node == m.config.Node {
		return // a push/pull with itself, or with a host of the same name
	}
	m.joinedOnce.Do(func() { close(m.joined) })
	m.compareKeys(h)
	if c := m.replicaSync.Load(); c != nil && c.digest() != h.replicaDigests {
		c.differs(h.node)
	}
	if h.rosterDigest != m.roster.Digest() {
		m.stats.exchanges.Add(1)
		m.requestNotices(h.node, h.addr)
	}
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
	if addr, err = netip.ParseAddrPort(string(r.Bytes())); err != nil || r.Failed || len(node) > maxNameLength {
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
	for _, message := range noticeMessages(m.roster.missingFrom(ids)) {
		m.sendAsync(node, addr, message)
	}
	return nil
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

// sendAsync sends a message to another host in the background. If that fails, the next push/pull finds the difference.
func (m *Membership) sendAsync(node string, addr netip.AddrPort, message []byte) {
	started := m.calls.TryGo(func() error {
		if err := m.list.SendReliable(memberlistNode(node, addr), message); err != nil && m.ctx.Err() == nil {
			m.stats.failedCalls.Add(1)
			m.log.Debug("cannot send a gossip message", "node", node, "error", err)
		}
		return nil
	})
	if !started {
		m.stats.failedCalls.Add(1)
	}
}
