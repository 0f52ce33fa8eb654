package cluster

import (
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/picketd/picket/cluster/internal/gossip"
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

// run is the loop that handles messages and events. Only it writes other hosts' notices to disk.
func (m *Membership) run() {
	for {
		select {
		case b := <-m.inbox:
			m.handleMessages(b, m.inbox)
		case b := <-m.largeInbox:
			awaited := m.backlog.isAwaited() && b[0] == kindNotices
			if awaited {
				m.backlog.awaitFor(initialSyncTimeout) // verifying thousands of notices takes seconds
			}
			m.handleMessages(b, m.largeInbox)
			if awaited {
				m.backlog.awaitFor(awaitMoreNotices)
			}
		case e := <-m.events:
			m.handleEvent(e)
		case <-m.ctx.Done():
			return
		}
	}
}

// handleMessages handles a message and those that wait behind it. It saves their notices together, because a slow disk would otherwise
// fill the inbox when many hosts join.
func (m *Membership) handleMessages(first []byte, inbox <-chan []byte) {
	notices := m.handleMessage(first)
	for range min(len(inbox), maxRelayed-1) {
		notices = append(notices, m.handleMessage(<-inbox)...)
	}
	m.applyNotices(notices)
}

// handleMessage returns the notices of a message, and handles the other kinds.
func (m *Membership) handleMessage(b []byte) (notices []Notice) {
	var err error
	switch b[0] {
	case kindNotices:
		notices, err = m.readNotices(b[1:])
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
		return nil
	}
	return notices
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

func (m *Membership) readNotices(b []byte) ([]Notice, error) {
	notices, unread, err := decodeNotices(b)
	m.stats.malformed.Add(unread)
	return notices, err
}

// mergeNotices is applyNotices for encoded notices.
func (m *Membership) mergeNotices(b []byte) error {
	notices, err := m.readNotices(b)
	if err == nil {
		m.applyNotices(notices)
	}
	return err
}

// applyNotices merges notices and gossips the new ones.
func (m *Membership) applyNotices(notices []Notice) {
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
		return
	}
	if len(changed) <= maxRelayed {
		meeting := m.joins.isMeetingFleet()
		for _, n := range changed {
			if !n.isFirst() || (!meeting && len(changed)+m.queues.Roster.NumQueued() <= maxRelayedJoins) {
				m.gossipNotice(n)
			}
		}
	}
	if err := m.announcer.updateOwnNotice(); err != nil {
		m.log.Error("cannot update this host's entry in the member list", "error", err)
	}
	m.notifyChanged()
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
