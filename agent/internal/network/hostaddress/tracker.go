package hostaddress

import (
	"net/netip"
	"slices"
	"time"
)

// How long a reason to move must last.
const (
	// recheck is for a change that leaves no doubt. It only excludes a wrong sample.
	recheck = time.Second
	// unreachedTimeout outlasts a route that is gone for a moment.
	unreachedTimeout = 25 * time.Second
	// missingTimeout outlasts a link to the fleet that comes late at a boot, or restarts.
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
	// Seeds are the sorted addresses of cluster.join that the address belongs to. Nil means unknown, and empty that there were none.
	Seeds []netip.Addr `json:"seeds,omitzero"`
}

// Move is a change of the address.
type Move struct {
	To    Memory
	After time.Duration // how long its reason must last
}

// Tracker follows the address of one run of the agent.
type Tracker struct {
	Memory // its Interface is empty until it is known
	From   Origin

	pending      Move // zero while there is no reason to move
	pendingSince time.Time
}

// Start returns the address for a new run. No ping can be sent yet, so a seed must be on a network or route of its own to count as working.
// The default route also leads to addresses at which no host is.
func (t *Tracker) Start(n Network) Memory {
	n.ToSeeds = slices.Clone(n.ToSeeds)
	for i, r := range n.ToSeeds {
		n.ToSeeds[i].Works = r.Specific
	}

	if move, _ := t.Check(n, time.Time{}); move.After == recheck {
		return move.To
	}
	return t.Memory
}

// Check returns the move that the network asks for, or the zero Move. The move is due when its reason has lasted for long enough.
func (t *Tracker) Check(n Network, now time.Time) (m Move, isDue bool) {
	t.learn(n)

	m = t.propose(n)
	if m.After != t.pending.After {
		t.pendingSince = now
	}
	t.pending = m
	if !m.To.IP.IsValid() {
		return m, false
	}

	m.To.Seeds = t.Seeds
	if len(n.Seeds.Hosts) > 0 {
		m.To.Seeds = n.Seeds.addresses()
	}
	return m, now.Sub(t.pendingSince) >= m.After
}

// learn records what the network confirms about the current address.
func (t *Tracker) learn(n Network) {
	if own, isAssigned := n.find(t.IP); isAssigned {
		t.Address = own
		_, t.HasSiblings = n.siblingOf(own)
	}
	if seed := n.firstSeed(); seed.Specific && seed.Source == t.Address {
		t.Guessed = false
	}

	if t.From == fromDefaultRoute && len(n.ToPeers) > 0 {
		t.From = FromSeed // the first host of a fleet may have no seeds
	}
	if choice := n.Choose(); choice.IP == t.IP.String() {
		t.From = max(t.From, choice.From)
	}

	isResolved := len(n.Seeds.Hosts) > 0 || !n.Seeds.Incomplete
	if isResolved && (t.Seeds == nil || n.ToSeeds.startAt(t.IP)) {
		t.Seeds = n.Seeds.addresses()
	}
}

// isAlone reports whether the host has had neither a route to a seed nor contact with a fleet.
func (t *Tracker) isAlone() bool { return t.From < FromSeed }

func (t *Tracker) propose(n Network) Move {
	if t.isAlone() {
		return t.followRoutes(n)
	}

	newSeed, hasNewSeed := t.routeToNewSeeds(n)
	former, isBack := t.formerAddress(n)
	switch {
	case hasNewSeed:
		return Move{Memory{Address: newSeed.Source, Guessed: !newSeed.Specific}, recheck}
	case isBack:
		return Move{Memory{Address: former}, recheck}
	case !n.has(t.IP):
		return t.replaceMissing(n)
	case t.Guessed && t.isLinkToFleet(n.firstSeed()):
		return Move{Memory{Address: n.firstSeed().Source}, recheck}
	case !n.Reached:
		return t.replaceUnreached(n)
	}
	return Move{}
}

// followRoutes is for a host that is alone, on whose address no other host depends.
func (t *Tracker) followRoutes(n Network) Move {
	current := Choice{IP: t.IP.String(), From: t.From}
	choice := n.Choose()
	if !current.isReplacedBy(choice, !n.has(t.IP)) {
		return Move{}
	}
	return Move{Memory{Address: Address{IP: netip.MustParseAddr(choice.IP)}}, recheck}
}

// hasOtherSeeds reports whether cluster.join leads to other addresses than before, and no route to them starts at the host's address.
func (t *Tracker) hasOtherSeeds(n Network) bool {
	if t.Seeds == nil || n.ToSeeds.startAt(t.IP) {
		return false
	}
	current := n.Seeds.addresses()
	if n.Seeds.Incomplete { // an address that is missing may belong to a name that cannot be resolved
		return slices.ContainsFunc(current, func(ip netip.Addr) bool { return !slices.Contains(t.Seeds, ip) })
	}
	return !slices.Equal(current, t.Seeds)
}

// routeToNewSeeds returns the way into another network to which an admin has pointed cluster.join or its names.
func (t *Tracker) routeToNewSeeds(n Network) (Route, bool) {
	if len(n.ToSeeds) == 0 || !t.hasOtherSeeds(n) {
		return Route{}, false
	}
	isOnlySeed := len(n.ToSeeds.toOtherHosts()) == 0
	if isOnlySeed {
		return n.firstSeed(), true
	}
	return n.ToSeeds.firstWorking(t.IP)
}

// replaceUnreached moves only to an address at which the host is reached. Without one, the silent hosts may be the ones with a fault.
func (t *Tracker) replaceUnreached(n Network) Move {
	route, works := slices.Concat(n.ToSeeds, n.ToPeers).firstWorking(t.IP)
	if !works {
		return Move{}
	}

	move := Move{Memory{Address: route.Source}, missingTimeout}
	if t.Guessed {
		move.After = unreachedTimeout
	}
	if !n.ToSeeds.startAt(t.IP) { // its route is gone, and may come back
		move.To.Former = t.Address
		move.To.FormerUnreached = true
	}
	return move
}

// formerAddress returns the address that the host has given up, or the new address of its link, if that is back.
func (t *Tracker) formerAddress(n Network) (_ Address, isBack bool) {
	switch {
	case t.FormerUnreached:
		return t.Former, slices.Concat(n.ToPeers, n.ToSeeds).allStartAt(t.Former.IP)
	case t.Former.Interface == t.Interface: // an address that the host does not send from may be a floating address
		sendsFromIt := n.ToPeers.startAt(t.Former.IP) || n.Default == t.Former
		isBetter := sendsFromIt || t.Guessed
		return t.Former, n.has(t.Former.IP) && isBetter
	case n.has(t.Former.IP):
		return t.Former, true
	}
	successor, exists := n.siblingOf(t.Former)
	leadsToFleet := n.ToSeeds.startAt(successor.IP) || n.ToPeers.startAt(successor.IP)
	return successor, exists && leadsToFleet
}

func (t *Tracker) replaceMissing(n Network) Move {
	routed := n.bestRoute()
	isRouteClear := routed.Specific || routed.Source.Interface == t.Interface
	other, hasOther := n.siblingOf(t.Address)
	switch {
	case hasOther && isRouteClear:
		return Move{Memory{Address: routed.Source, Former: t.Address}, recheck}
	case hasOther && !t.HasSiblings:
		return Move{Memory{Address: other, Former: t.Address}, recheck}
	case hasOther && !routed.Source.IP.IsValid():
		return Move{Memory{Address: other, Guessed: true, Former: t.Address}, missingTimeout}
	}
	return Move{Memory{Address: routed.Source, Former: t.Address}, missingTimeout}
}

// isLinkToFleet reports whether a route begins nearer to its seed than the host's address is. A VPN that only carries the traffic to the
// fleet's network does not, and other hosts may be unable to reach its address.
func (t *Tracker) isLinkToFleet(r Route) bool {
	seed := r.To.Addr()
	return r.Specific && !r.ToSelf && commonBits(r.Source.IP, seed) > commonBits(t.IP, seed)
}

// commonBits returns the length of the smallest network that has both addresses.
func commonBits(a, b netip.Addr) (bits int) {
	for netip.PrefixFrom(a, bits+1).Contains(b) {
		bits++
	}
	return bits
}
