package podranges

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/network/ipam"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/reasons"
)

const (
	// passInterval batches changes, and maxBatch bounds the hosts that get a range in one pass.
	passInterval = 250 * time.Millisecond
	maxBatch     = 100
	// retryAfter is the pause while no range is free, or after an error.
	retryAfter = 30 * time.Second

	// A door acts on a need that has lasted for some time, because the PodRange that resolves it may be in transit. It waits longest for
	// an unreachable host, which a door in another network partition may reach.
	assignAfter          = 250 * time.Millisecond
	moveAfter            = 3 * time.Second
	moveUnreachableAfter = time.Minute
	// syncTime is how long objects may take to arrive after a network partition has healed.
	syncTime = 10 * time.Second
	// turn is how long a door leaves the work to each reachable door whose name sorts before its own.
	turn = 5 * time.Second

	author = "picketd"
)

// A need is a host without a range, or with ranges that must give way.
type need struct {
	lost []ipam.Conflict
	wait time.Duration
}

// assign is one pass of a door over all hosts.
func (m *Manager) assign(now time.Time) {
	if m.CheckWritable(core.AnyKey) != nil {
		m.needSince = nil
		m.passAfter(retryAfter) // a new certificate may make this host a door
		return
	}
	l := newLedger(m.hosts)
	needs := m.findNeeds(l)
	if len(needs) == 0 || !m.Fleet.CatchUp.Has(cluster.InitialSync, cluster.UpToDate) {
		m.needSince = nil
		if len(needs) > 0 {
			m.passAfter(time.Second)
		}
		return
	}
	writes, err := m.plan(l, needs, m.dueHosts(needs, now))
	if err == nil {
		err = m.Commit(writes)
	}
	if errors.Is(err, cluster.ErrUnseen) { // the loop is about to read another door's change
		m.passAfter(passInterval)
	} else if err != nil {
		m.ReportFailure(reasons.PodRangeNotAssigned, fmt.Errorf("cannot assign pod ranges: %w", err))
	}
	m.passAfter(retryAfter)
}

// findNeeds returns the needs by host. Only reachable hosts get a first range, so that doors in different network partitions do not
// assign different ranges to one host.
func (m *Manager) findNeeds(l *ledger) map[string]need {
	needs := map[string]need{}
	for name, n := range m.hosts.Nodes {
		if len(l.pools) > 0 && !n.Range.IsComplete() && m.hosts.InFleet(name) && isReachable(m.hosts, name) {
			needs[name] = need{wait: m.firstRangeDelay(name)}
		}
	}
	for _, c := range ipam.Conflicts(l.claims) {
		name, wait := c.Loser.Holder, moveAfter
		if !isReachable(m.hosts, name) {
			wait = moveUnreachableAfter
		}
		needs[name] = need{lost: append(needs[name].lost, c), wait: wait}
	}
	return needs
}

// firstRangeDelay returns how long a door waits before it assigns a first range. A host that has just become reachable is either new, as
// its recent Report shows, or was in another network partition. Then it may have a range that this door has yet to receive.
func (m *Manager) firstRangeDelay(name string) time.Duration {
	report, _ := m.Store.Get(nodes.Key(name))
	if m.Now().Sub(m.hosts.Members[name].Since) < syncTime && m.Now().Sub(report.Time) > syncTime {
		return syncTime
	}
	return assignAfter
}

// dueHosts returns the hosts for which this door should act now, and schedules a pass for the others. While another door is assigning
// ranges, only the first door acts.
func (m *Manager) dueHosts(needs map[string]need, now time.Time) (due []string) {
	patience := turn * time.Duration(m.hosts.Doors.Rank(m.Node.Name, ""))
	before := m.needSince
	m.needSince = make(map[string]time.Time, len(needs))
	for _, name := range slices.Sorted(maps.Keys(needs)) {
		since, known := before[name]
		if !known {
			since = now
		}
		m.needSince[name] = since
		if patience > 0 && m.lastByPeer.After(since) {
			since = m.lastByPeer
		}
		if left := since.Add(needs[name].wait + patience).Sub(now); left > 0 {
			m.passAfter(min(max(left, passInterval), time.Second)) // the wait may get shorter
		} else {
			due = append(due, name)
		}
	}
	return due
}

// plan returns the writes for a batch of hosts. A host that must give way loses the contested range even if no other is free.
func (m *Manager) plan(l *ledger, needs map[string]need, due []string) (writes []cluster.Write, err error) {
	full := false
	for _, name := range due {
		n, lost := m.hosts.NodeEntry(name), needs[name].lost
		if len(writes) >= maxBatch {
			break // applying the writes schedules the next pass
		}
		if full && len(n.Range.Prefixes()) == 0 {
			continue
		}
		keep := slices.DeleteFunc(slices.Clone(n.Range.Prefixes()), func(block netip.Prefix) bool {
			return slices.ContainsFunc(lost, func(c ipam.Conflict) bool { return c.Loser.Block == block })
		})
		var next *nodes.PodRange
		switch blocks := l.choose(name, keep); {
		case len(lost) > 0:
			if blocks == nil {
				blocks = keep
			}
			next = successor(m.hosts, n, blocks, fmt.Sprintf("it overlapped %s of host %s", lost[0].Winner.Block, lost[0].Winner.Holder))
			next.Moves, next.Unreplaced = next.Moves+1, len(blocks) == len(keep)
		case blocks != nil:
			next = successor(m.hosts, n, blocks, "")
		default:
			full = full || len(keep) == 0
			continue
		}
		more, err := l.writesFor(m.hosts, name, next, author)
		if err != nil {
			return nil, err
		}
		writes = append(writes, more...)
		delete(m.needSince, name)
	}
	return writes, nil
}
