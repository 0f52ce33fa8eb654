package cluster

import (
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/cluster/internal/gossip"
	"github.com/picketd/picket/cluster/internal/wire"
)

// Gossip about a name with two addresses is no evidence of two machines: a host may have moved, and may still answer at its former address.
// A push/pull comes from the process itself, and has the address that the process advertises.
// The host itself can also tell by a ping (member_move.go).

// Conflict reports that two hosts use the same name.
type Conflict struct {
	Node      string
	Addresses [2]netip.AddrPort // the accepted address, and the conflicting one
	Since     time.Time
	Last      time.Time

	lastReported time.Time
	lastProcess  netip.AddrPort // the address in the last push/pull under this name
	switches     int            // how often that address has changed
}

// switchesOfTwoProcesses is the number of switches that one move cannot explain.
const switchesOfTwoProcesses = 2

func (c Conflict) hasTwoProcesses() bool { return c.switches >= switchesOfTwoProcesses }

// otherAddress returns the address that is not own.
func (c Conflict) otherAddress(own netip.AddrPort) netip.AddrPort {
	if c.Addresses[0] == own {
		return c.Addresses[1]
	}
	return c.Addresses[0]
}

// Lasts reports whether the conflict has lasted too long to be caused by a host that has moved.
func (c Conflict) Lasts() bool { return c.Last.Sub(c.Since) >= conflictGrace }

type conflict struct {
	node      string
	addresses [2]netip.AddrPort
}

const (
	// conflictReportInterval is how often a conflict is logged and sent, conflictExpiry how long it is kept after it was last observed.
	conflictReportInterval = 10 * time.Second
	conflictExpiry         = 45 * time.Second
	// conflictGrace is how long it may take to mark a host failed at its old address.
	conflictGrace = 20 * time.Second
	// maxConflicts bounds the conflicts kept: anyone with the gossip key can invent names.
	maxConflicts = 64
)

// conflictTracker records, logs and reports name conflicts.
type conflictTracker struct {
	node     string // this host
	log      *slog.Logger
	observed *atomic.Uint64 // Stats.Conflicts

	changed   func()                // called when a conflict is logged or proven
	address   func() netip.AddrPort // returns this host's gossip address
	reportOwn func(Conflict)        // called for each observation about this host
	pushPull  func(netip.AddrPort)  // exchanges states in the background

	mu     sync.Mutex
	byNode map[string]Conflict
}

// record records an observation of a conflict. due reports whether to log and send the conflict again.
func (t *conflictTracker) record(c conflict, now time.Time) (known Conflict, due bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropExpired(now)
	known, found := t.byNode[c.node]
	if !found {
		if len(t.byNode) >= maxConflicts {
			return known, false
		}
		known = Conflict{Node: c.node, Since: now}
	}
	due = now.Sub(known.lastReported) >= conflictReportInterval
	if due {
		known.lastReported = now
	}
	known.Addresses, known.Last = c.addresses, now
	t.byNode[c.node] = known
	return known, due
}

// recordProcess records that a process runs under a name, and advertises addr.
func (t *conflictTracker) recordProcess(node string, addr netip.AddrPort) {
	own := t.address()
	t.mu.Lock()
	known, found := t.byNode[node]
	if !found || known.hasTwoProcesses() {
		t.mu.Unlock()
		return
	}
	switch {
	case node == t.node && addr != own:
		known.switches = switchesOfTwoProcesses // this process is the other one
	case known.lastProcess.IsValid() && known.lastProcess != addr:
		known.switches++
	}
	known.lastProcess = addr
	t.byNode[node] = known
	t.mu.Unlock()
	if known.hasTwoProcesses() {
		t.changed()
	}
}

// seekProcesses asks who answers at the two addresses of another host. Most moves end before that, and need no connection from every host.
func (t *conflictTracker) seekProcesses(c Conflict) {
	unclear := !c.hasTwoProcesses() && c.Last.Sub(c.Since) >= conflictReportInterval
	if unclear && c.Node != t.node {
		t.pushPull(c.Addresses[0])
		t.pushPull(c.Addresses[1])
	}
}

func (t *conflictTracker) dropExpired(now time.Time) {
	maps.DeleteFunc(t.byNode, func(_ string, known Conflict) bool { return now.Sub(known.Last) > conflictExpiry })
}

// list returns the current conflicts, sorted by name.
func (t *conflictTracker) list() []Conflict {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropExpired(time.Now())
	return slices.SortedFunc(maps.Values(t.byNode), func(a, b Conflict) int { return strings.Compare(a.Node, b.Node) })
}

// proven returns the current conflicts between two processes, sorted by name.
func (t *conflictTracker) proven() []Conflict {
	return slices.DeleteFunc(t.list(), func(c Conflict) bool { return !c.hasTwoProcesses() })
}

// hasOwnConflict reports whether gossip has another address for this host's name.
func (t *conflictTracker) hasOwnConflict() bool {
	return slices.ContainsFunc(t.list(), func(known Conflict) bool { return known.Node == t.node })
}

// NotifyConflict is called when an alive message has another address than that of a host that is alive, or was a moment ago.
func (d delegate) NotifyConflict(existing, other *memberlist.Node) {
	d.m.stats.conflicts.Add(1)
	c := conflict{node: existing.Name, addresses: [2]netip.AddrPort{addrPort(existing.Addr, existing.Port), addrPort(other.Addr, other.Port)}}
	trySend(d.m.events, any(c), &d.m.stats.dropped)
}

// recordAndLog records a conflict. It logs it and returns true if conflictReportInterval has passed.
func (t *conflictTracker) recordAndLog(c conflict) bool {
	known, due := t.record(c, time.Now())
	if known.Node == t.node {
		t.reportOwn(known)
	}
	if !due {
		return false
	}
	t.changed()
	t.seekProcesses(known)
	args := []any{"node", known.Node, "at", known.Addresses[0], "and", known.Addresses[1], "since", known.Since}
	switch {
	case !known.Lasts():
		t.log.Warn("a host name is in use at two addresses: the host has moved, or two hosts have the same name", args...)
	case !known.hasTwoProcesses():
		t.log.Warn("a host has two addresses in gossip, but only one picketd has answered: if this continues, stop picketd on that host for a minute", args...)
	case known.Node == t.node:
		t.log.Error("another host has the same name as this host: change node.name on one of them", args...)
	default:
		t.log.Error("two hosts have the same name: change node.name on one of them", args...)
	}
	return true
}

// reportConflict records a conflict and notifies both hosts, which may not have received each other's gossip.
func (t *conflictTracker) reportConflict(c conflict, send func(memberlist.Address, []byte) error) {
	if !t.recordAndLog(c) || c.node == t.node {
		return
	}
	b := append([]byte{kindConflict}, encodeConflict(c)...)
	for _, a := range c.addresses {
		if err := send(memberlist.Address{Addr: a.String(), Name: c.node}, b); err != nil {
			t.log.Debug("cannot notify a host of a name conflict", "node", c.node, "error", err)
		}
	}
}

// receiveConflict handles another host's message that this host's name is used twice.
func (t *conflictTracker) receiveConflict(b []byte) error {
	c, err := decodeConflict(b)
	if err == nil && c.node == t.node {
		t.observed.Add(1)
		t.recordAndLog(c)
	}
	return err
}

func encodeConflict(c conflict) []byte {
	b := wire.AppendBytes(nil, c.node)
	for _, a := range c.addresses {
		b = wire.AppendBytes(b, a.String())
	}
	return b
}

func decodeConflict(b []byte) (conflict, error) {
	r := &wire.Reader{Rest: b}
	c := conflict{node: string(r.Bytes())}
	var errs error
	for i := range c.addresses {
		var err error
		c.addresses[i], err = netip.ParseAddrPort(string(r.Bytes()))
		errs = errors.Join(errs, err)
	}
	if errs != nil || r.Failed || len(b) > gossip.PacketSize {
		return conflict{}, errors.New("cannot decode the name conflict message")
	}
	return c, nil
}
