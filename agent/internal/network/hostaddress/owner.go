// Package hostaddress owns the address at which other hosts reach this host: it chooses the address, remembers it, and decides when the
// host gives it up.
//
// While the host has its address and other hosts reach it there, it keeps that address, also through a restart. It leaves such an address
// only for a link to the fleet that came late, or because cluster.join leads to another network. Routes are weak evidence, so the [Owner]
// measures with pings at which address the host is reached. The [Tracker] makes all decisions, without any I/O.
package hostaddress

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
)

// Host is the machine whose address is chosen.
type Host struct {
	File File
	Log  *slog.Logger
	// Join returns the current entries of cluster.join.
	Join func() []string
	// ReadNetwork is Read with the current seeds.
	ReadNetwork func(own netip.Addr, peers []netip.AddrPort) Network
}

// Start returns the address for this run of the agent. A host of a fleet prefers the address that it had, even before an interface has it:
// containers keep the address that they get in their variables.
func (h Host) Start() Choice {
	last, err := h.File.Load(h.Join())
	if err != nil {
		h.Log.Warn("cannot read this host's previous address; using the routing table", "file", h.File, "error", err)
	}
	network := h.ReadNetwork(last.IP, nil)
	fresh := network.Choose()
	if !last.IP.IsValid() {
		return fresh
	}

	tracker := Tracker{Memory: last, From: fromLastRun}
	memory := tracker.Start(network)
	if !network.has(memory.IP) {
		h.Log.Warn("no interface has this host's previous address yet; keeping that address while the network comes up",
			"address", memory.IP, "interface", memory.Interface)
	}

	lacksIPv4 := fresh.OnlyIPv6 || fresh.IP == Loopback
	return Choice{IP: memory.IP.String(), From: fromLastRun, OnlyIPv6: memory.IP.Is6() && lacksIPv4, memory: &memory}
}

// Fleet sends the pings that show where the host is reached. The answer to a ping goes to the address that the ping names.
type Fleet interface {
	// Peers returns the gossip addresses of a few other hosts that are alive.
	Peers() []netip.AddrPort
	// ReachesHost reports whether one of the hosts answers at the advertised address.
	ReachesHost(hosts []netip.AddrPort) bool
	// WouldReach reports whether one of the hosts answers at another address of this host.
	WouldReach(ip netip.Addr, hosts []netip.AddrPort) bool
}

// Owner follows the address while the agent runs. It is not safe for concurrent use.
type Owner struct {
	host    Host
	fleet   Fleet
	tracker Tracker
	saveErr error // of the last attempt
}

// NewOwner returns the owner of the address that Host.Start has returned.
func NewOwner(host Host, fleet Fleet, start Choice) *Owner {
	tracker := Tracker{Memory: Memory{Guessed: true}, From: start.From}
	if start.memory != nil {
		tracker.Memory = *start.memory
	}
	tracker.IP, _ = netip.ParseAddr(start.IP) // it is the text of an address
	return &Owner{host: host, fleet: fleet, tracker: tracker}
}

// Check returns an error if the host needs another address. Gossip, the API and pod statuses keep the address that they have started with,
// so the agent must restart then. That stops no container.
func (o *Owner) Check(ctx context.Context) error {
	network := o.observe()
	move, isDue := o.tracker.Check(network, time.Now())
	if move.After == recheck && chans.Sleep(ctx, recheck) {
		network = o.observe()
		move, isDue = o.tracker.Check(network, time.Now())
	}

	if isDue {
		return o.moveTo(move.To, network)
	}
	o.save(o.tracker.Memory)
	return nil
}

// observe reads the network. It sends pings only if the routes offer another address.
func (o *Owner) observe() Network {
	own := o.tracker.IP
	n := o.host.ReadNetwork(own, o.fleet.Peers())
	others := slices.Concat(n.ToSeeds, n.ToPeers).toOtherHosts()
	if o.tracker.isAlone() || len(others) == 0 || others.allStartAt(own) {
		return n
	}

	n.Reached = o.isReachedBy(n.ToSeeds)
	if !n.Reached || o.tracker.hasOtherSeeds(n) {
		o.markWorking(n.ToSeeds)
	}

	// Peers count only if the seeds are silent. Hosts that are left behind in a former network still reach each other.
	_, seedAnswers := n.ToSeeds.firstWorking(own)
	if n.Reached || seedAnswers {
		return n
	}
	n.Reached = o.isReachedBy(n.ToPeers)
	if !n.Reached {
		o.markWorking(n.ToPeers)
	}
	return n
}

func (o *Owner) isReachedBy(routes Routes) bool {
	return o.fleet.ReachesHost(routes.toOtherHosts().destinations())
}

// markWorking sets Route.Works for the routes that start at another address than the host advertises.
func (o *Owner) markWorking(routes Routes) {
	bySource := map[netip.Addr]Routes{}
	for _, r := range routes.toOtherHosts() {
		if r.Source.IP != o.tracker.IP {
			bySource[r.Source.IP] = append(bySource[r.Source.IP], r)
		}
	}

	works := map[netip.Addr]bool{}
	for source, group := range bySource {
		works[source] = o.fleet.WouldReach(source, group.destinations())
	}
	for i, r := range routes {
		routes[i].Works = works[r.Source.IP]
	}
}

// moveTo returns the error that restarts the agent, unless the next run would have the same address again.
func (o *Owner) moveTo(next Memory, n Network) error {
	o.save(next)
	if o.saveErr != nil { // on a full disk, the routes must choose
		routesDiffer := n.Choose().IP != o.tracker.IP.String()
		if !routesDiffer || o.host.File.Remove() != nil {
			return nil
		}
	}
	return ChangedError(o.tracker.IP.String(), next.IP.String())
}

func (o *Owner) save(m Memory) {
	if o.tracker.isAlone() {
		return // the routes choose at each start
	}

	err := o.host.File.Save(m, o.host.Join())
	if err != nil && o.saveErr == nil {
		o.host.Log.Warn("cannot save this host's address, so picketd may use another one after a restart; will retry", "error", err)
	}
	o.saveErr = err
}

// ChangedError returns the error with which the agent exits to change its address.
func ChangedError(from, to string) error {
	return fmt.Errorf("this host's address changed from %s to %s, so picketd must restart; containers keep running", from, to)
}
