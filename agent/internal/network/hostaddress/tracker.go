package hostaddress

import (
	"net/netip"
	"slices"
	"time"
)

// How long a reason to move must last.
const (
	// Recheck is for a change that leaves no doubt. It only excludes a wrong sample.
	Recheck = time.Second
	// unreachedTimeout outlasts a route that is gone for a moment.
	unreachedTimeout = 25 * time.Second
	// missingTimeout outlasts a link that comes late at a boot, or restarts.
	missingTimeout = time.Minute
)

// Memory is what a host remembers for its next start.
type Memory struct {
	Address
	// Guessed is set if the address was chosen when the link to the fleet may have been missing.
	Guessed bool `json:"onlyDefault,omitempty"`
	// HasSiblings is set if the interface has had further addresses of that family. They do not show that it was renumbered.
	HasSiblings bool `json:"hasSiblings,omitempty"`
	// Former is the address that the host has given up, because no interface had it or FormerUnreached. Its link may come back.
	Former          Address `json:"former,omitzero"`
	FormerUnreached bool    `json:"formerUnreached,omitempty"`
}

// Move is a change of the address.
type Move struct {
	To    Memory
	After time.Duration // how long its reason must last
}

// Tracker follows the address of one run of the agent.
type Tracker struct {
	Memory // its Interface is empty until it is known

	pending      Move // zero while there is no reason to move
	pendingSince time.Time
}

// Check returns the move that the network asks for, or the zero Move. The move is due when its reason has lasted for long enough.
func (t *Tracker) Check(n Network, now time.Time) (m Move, isDue bool) {
	if own, isAssigned := n.find(t.IP); isAssigned {
		t.Address = own
		_, t.HasSiblings = n.siblingOf(own)
	}
	if seed := n.firstSeed(); seed.Specific && seed.Source == t.Address {
		t.Guessed = false
	}

	m = t.propose(n)
	if m.After != t.pending.After {
		t.pendingSince = now
	}
	t.pending = m
	return m, m.To.IP.IsValid() && now.Sub(t.pendingSince) >= m.After
}

func (t *Tracker) propose(n Network) Move {
	former, isBack := t.formerAddress(n)
	switch {
	case isBack:
		return Move{Memory{Address: former}, Recheck}
	case !n.has(t.IP):
		return t.replaceMissing(n)
	case t.Guessed && t.isLinkToFleet(n.firstSeed()):
		return Move{Memory{Address: n.firstSeed().Source}, Recheck}
	case t.isUnreached(n) && t.hasLostItsRoute(n):
		return Move{Memory{Address: n.ToPeers[0].Source, Former: t.Address, FormerUnreached: true}, t.routeTimeout()}
	case t.isUnreached(n) && t.Guessed && len(n.ToSeeds) > 0:
		return Move{Memory{Address: n.ToPeers[0].Source}, unreachedTimeout}
	}
	return Move{}
}

// formerAddress returns the address that the host has given up, or the new address of its link, if that is back.
func (t *Tracker) formerAddress(n Network) (_ Address, isBack bool) {
	switch {
	case t.FormerUnreached:
		return t.Former, slices.Concat(n.ToPeers, n.ToSeeds).allStartAt(t.Former.IP)
	case t.Former.Interface == t.Interface: // an address that the host does not send from may be a floating address
		sendsFromIt := n.ToPeers.StartAt(t.Former.IP) || n.Default == t.Former
		isBetter := sendsFromIt || t.Guessed
		return t.Former, n.has(t.Former.IP) && isBetter
	case n.has(t.Former.IP):
		return t.Former, true
	}
	successor, exists := n.siblingOf(t.Former)
	leadsToFleet := n.ToSeeds.StartAt(successor.IP) || n.ToPeers.StartAt(successor.IP)
	return successor, exists && leadsToFleet
}

func (t *Tracker) replaceMissing(n Network) Move {
	routed := n.bestRoute()
	isRouteClear := routed.Specific || routed.Source.Interface == t.Interface
	other, hasOther := n.siblingOf(t.Address)
	switch {
	case hasOther && isRouteClear:
		return Move{Memory{Address: routed.Source, Former: t.Address}, Recheck}
	case hasOther && !t.HasSiblings:
		return Move{Memory{Address: other, Former: t.Address}, Recheck}
	case hasOther && !routed.Source.IP.IsValid():
		return Move{Memory{Address: other, Guessed: true, Former: t.Address}, missingTimeout}
	}
	return Move{Memory{Address: routed.Source, Former: t.Address}, missingTimeout}
}

// isLinkToFleet reports whether a route begins nearer to its seed than the host's address is. A VPN that only carries the traffic to the
// fleet's network does not, and other hosts may be unable to reach its address.
func (t *Tracker) isLinkToFleet(r Route) bool {
	isFloatingSeed := r.Source.IP == r.To
	return r.Specific && !isFloatingSeed && commonBits(r.Source.IP, r.To) > commonBits(t.IP, r.To)
}

// routeTimeout is longer for a link to the fleet, because other hosts may be unable to reach the address of any other link.
func (t *Tracker) routeTimeout() time.Duration {
	if t.Guessed {
		return unreachedTimeout
	}
	return missingTimeout
}

// hasLostItsRoute reports whether the route that has chosen the address now has another source. Without that, the silent hosts may be
// the ones with a fault.
func (t *Tracker) hasLostItsRoute(n Network) bool {
	if len(n.ToSeeds) == 0 {
		return n.Default != t.Address
	}
	return !n.ToSeeds.StartAt(t.IP)
}

// isUnreached reports whether the routes to other hosts have another source, and these hosts do not answer at the address.
func (t *Tracker) isUnreached(n Network) bool {
	usesOtherAddress := len(n.ToPeers) > 0 && !n.ToPeers.StartAt(t.IP)
	return usesOtherAddress && !n.Reached
}

// commonBits returns the length of the smallest network that has both addresses.
func commonBits(a, b netip.Addr) (bits int) {
	for netip.PrefixFrom(a, bits+1).Contains(b) {
		bits++
	}
	return bits
}
