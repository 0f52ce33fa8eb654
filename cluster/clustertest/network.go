// Package clustertest is an in-memory network that loses, delays, reorders and duplicates packets, for tests of many agents in a
// testing/synctest bubble. Network.Host creates a machine, and Host.Transport its memberlist transport.
//
// Nothing blocks forever, and the package starts no goroutines: packets wait in timers or bounded channels, and overflow is dropped and
// counted. Randomness comes from the seed, but the order in which goroutines draw from it is not deterministic. Create the network inside
// the bubble that uses it.
package clustertest

import (
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Faults configures the faults injected into packets. Streams are only delayed, because TCP repairs the other faults.
type Faults struct {
	Loss      float64 // fraction of the packets that is lost
	Duplicate float64 // fraction that arrives twice
	Reorder   float64 // fraction that is delayed by up to ReorderBy, and overtaken
	ReorderBy time.Duration
	Delay     time.Duration // one way
	Jitter    time.Duration // maximum random addition to Delay
}

// Counts holds packet counters. Delivered counts packets that a host accepted; Lost, Cut and Overflow count the dropped packets.
type Counts struct {
	Sent, Bytes, Delivered, Lost, Cut, Overflow int
}

// Network connects hosts. Any goroutine may call its methods.
type Network struct {
	mu      sync.Mutex
	random  *rand.Rand
	faults  Faults
	counts  Counts
	last    netip.Addr
	hosts   map[netip.Addr]*Host
	cut     map[link]bool
	drop    func(Traffic) bool
	changed chan struct{} // closed, and replaced, when links change
}

// link is one direction between two hosts.
type link struct{ from, to string }

// NewNetwork returns a network without faults.
func NewNetwork(seed uint64) *Network {
	return &Network{
		random: rand.New(rand.NewPCG(seed, seed)), last: netip.AddrFrom4([4]byte{10, 0, 0, 0}),
		hosts: map[netip.Addr]*Host{}, cut: map[link]bool{}, changed: make(chan struct{}),
	}
}

// SetFaults sets the faults for packets sent from now on.
func (n *Network) SetFaults(f Faults) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = f
}

// Counts returns the counters since the network was created.
func (n *Network) Counts() Counts {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.counts
}

// Host creates a machine with an address that was never used before. Cut and Partition refer to it by name. To simulate a machine that
// returns with another address, create another Host of the same name.
func (n *Network) Host(name string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.last = n.last.Next()
	h := &Host{network: n, name: name, addr: n.last, ports: map[uint16]*Transport{}}
	n.hosts[h.addr] = h
	return h
}

// Renumber gives a machine that has no open port a new address. Its former address still leads to it, as on a machine with two networks.
func (n *Network) Renumber(h *Host) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.last = n.last.Next()
	h.addr = n.last
	n.hosts[h.addr] = h
}

// Cut blocks all traffic from one machine to another. The opposite direction stays open.
func (n *Network) Cut(from, to string) {
	n.updateLinks(func() { n.cut[link{from, to}] = true })
}

// Mend reverts a Cut.
func (n *Network) Mend(from, to string) {
	n.updateLinks(func() { delete(n.cut, link{from, to}) })
}

// Partition cuts both ways between machines of different groups. Machines in no group keep all their links.
func (n *Network) Partition(groups ...[]string) {
	n.updateLinks(func() {
		for i, a := range groups {
			for _, b := range slices.Concat(groups[i+1:]...) {
				for _, name := range a {
					n.cut[link{name, b}], n.cut[link{b, name}] = true, true
				}
			}
		}
	})
}

// Traffic describes a packet, or a chunk of a stream, as a firewall sees it.
type Traffic struct {
	From, To string // machines
	Server   string // the machine that receives the packet, or has accepted the stream
	Port     uint16 // on Server
	Stream   bool
	Opening  bool // the stream is not established yet
	Size     int
}

// Drop stops the traffic for which rule returns true. It replaces the previous rule. rule must not call the Network.
func (n *Network) Drop(rule func(Traffic) bool) { n.updateLinks(func() { n.drop = rule }) }

func (n *Network) dropRule() func(Traffic) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.drop == nil {
		return func(Traffic) bool { return false }
	}
	return n.drop
}

// Heal ends all cuts, and removes the rule of Drop.
func (n *Network) Heal() {
	n.updateLinks(func() {
		clear(n.cut)
		n.drop = nil
	})
}

func (n *Network) updateLinks(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	close(n.changed)
	n.changed = make(chan struct{})
}

// isLinkOpen reports whether a link is open, and returns a channel that is closed when that may have changed.
func (n *Network) isLinkOpen(from, to *Host) (bool, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.isLinkOpenLocked(from, to), n.changed
}

func (n *Network) isLinkOpenLocked(from, to *Host) bool {
	return !from.unplugged && !to.unplugged && !n.cut[link{from.name, to.name}]
}

// hostAt returns the host (nil if there is none) and the port of an address. The caller holds mu.
func (n *Network) hostAt(address string) (*Host, uint16, error) {
	parsed, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, 0, err
	}
	return n.hosts[parsed.Addr()], parsed.Port(), nil
}

// sendPacket applies the faults to a packet and schedules its delivery.
func (n *Network) sendPacket(from *Transport, b []byte, address string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	to, port, err := n.hostAt(address)
	if err != nil {
		return err
	}
	n.counts.Sent++
	n.counts.Bytes += len(b)
	switch {
	case to == nil || !n.isLinkOpenLocked(from.host, to),
		n.drop != nil && n.drop(Traffic{From: from.host.name, To: to.name, Server: to.name, Port: port, Size: len(b)}):
		n.counts.Cut++
		return nil
	case n.random.Float64() < n.faults.Loss:
		n.counts.Lost++
		return nil
	}
	copies := 1
	if n.random.Float64() < n.faults.Duplicate {
		copies = 2
	}
	for range copies {
		packet := slices.Clone(b)
		time.AfterFunc(n.delayLocked(true), func() { n.deliverPacket(from, to, port, packet) })
	}
	return nil
}

func (n *Network) delayLocked(reorder bool) time.Duration {
	d := n.faults.Delay
	if n.faults.Jitter > 0 {
		d += time.Duration(n.random.Int64N(int64(n.faults.Jitter)))
	}
	if reorder && n.faults.ReorderBy > 0 && n.random.Float64() < n.faults.Reorder {
		d += time.Duration(n.random.Int64N(int64(n.faults.ReorderBy)))
	}
	return d
}

func (n *Network) streamDelay() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.delayLocked(false)
}

// deliverPacket delivers a packet, unless the link was cut while it was in flight.
func (n *Network) deliverPacket(from *Transport, to *Host, port uint16, b []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	t := to.ports[port]
	if t == nil || !n.isLinkOpenLocked(from.host, to) {
		n.counts.Cut++
		return
	}
	if t.enqueuePacket(b, from.udpAddr()) {
		n.counts.Delivered++
	} else {
		n.counts.Overflow++
	}
}

// Host is one machine.
type Host struct {
	network *Network
	name    string
	addr    netip.Addr
	// Guarded by the network's lock.
	unplugged bool
	ports     map[uint16]*Transport
	ephemeral uint16
	rate      float64   // bytes per second; 0 means no limit
	busyUntil time.Time // when all reserved bytes have been sent
	streamed  int
}

// SetRate limits the bytes per second that all streams of the machine send together. Write then blocks: do not call it while holding a
// mutex that other goroutines wait for, or the bubble's clock stops.
func (h *Host) SetRate(bytes float64) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	h.rate = bytes
}

// Streamed returns how many bytes the machine has sent in streams.
func (h *Host) Streamed() int {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	return h.streamed
}

// reserveBandwidth reserves the uplink for up to one sendQuantum. It returns how many bytes fit, and when they will have been sent.
func (h *Host) reserveBandwidth(bytes int) (taken int, left time.Time) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	if h.rate > 0 {
		bytes = min(bytes, max(int(h.rate*sendQuantum.Seconds()), 1))
		h.busyUntil = time.Now().Add(max(time.Until(h.busyUntil), 0) + time.Duration(float64(bytes)/h.rate*float64(time.Second)))
	}
	h.streamed += bytes
	return bytes, h.busyUntil
}

// Addr returns the machine's only address.
func (h *Host) Addr() netip.Addr { return h.addr }

// Unplug silently and permanently disconnects the machine, as a power failure does. Its transports can still be closed. To simulate a
// reboot, create another Host of the same name.
func (h *Host) Unplug() { h.network.updateLinks(func() { h.unplugged = true }) }

// Transport listens on a port, until it is shut down.
func (h *Host) Transport(port uint16) (*Transport, error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	if h.ports[port] != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: errors.New("address already in use")}
	}
	t := newTransport(h, port)
	h.ports[port] = t
	return t, nil
}
