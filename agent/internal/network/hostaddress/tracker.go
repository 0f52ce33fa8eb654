package hostaddress

import (
	"slices"
	"time"
)

// Patience is how long a host waits for its address, or for the route from it, before it accepts the source of another route.
const Patience = time.Minute

// Verdict is what the state of the network means for the host's address.
type Verdict int

// The verdicts.
const (
	Confirmed Verdict = iota // a route to a seed has this source
	Awaited                  // the address or its route may still come
	Outdated                 // the host must look for another address
)

// Tracker follows the address of one run of the agent.
type Tracker struct {
	Address Address // Interface is empty until it is known
	// OnlyDefault is set if only the default route had this source at the last confirmation. Such an address may be a wrong guess.
	OnlyDefault bool

	awaitedSince time.Time // zero while the address is confirmed
}

// Check judges the address.
func (t *Tracker) Check(n Network, now time.Time) Verdict {
	own := slices.DeleteFunc(slices.Clone(n.Routes), func(r Route) bool { return r.Source.IP != t.Address.IP })
	if len(own) == 0 {
		return t.checkUnrouted(n, now)
	}
	t.Address, t.awaitedSince = own[0].Source, time.Time{}
	t.OnlyDefault = !slices.ContainsFunc(own, func(r Route) bool { return r.Specific })
	// A public or former seed must not confirm a guess for ever.
	if first := n.Routes[0]; t.OnlyDefault && first.Specific && !first.ToSelf {
		return Outdated
	}
	return Confirmed
}

// checkUnrouted judges an address that is the source of no route to a seed.
func (t *Tracker) checkUnrouted(n Network, now time.Time) Verdict {
	if t.awaitedSince.IsZero() {
		t.awaitedSince = now
	}
	isAssigned := n.Has(t.Address.IP)
	hasBetterRoute := len(n.Routes) > 0 && (isAssigned || n.Routes[0].Specific)
	// The routes say nothing if the name server is down, or if the seed is a floating address that this host has now.
	isUnclear := n.Unresolved || !slices.ContainsFunc(n.Routes, func(r Route) bool { return !r.ToSelf })
	switch {
	case n.isRenumbered(t.Address), t.OnlyDefault && hasBetterRoute:
		return Outdated
	case isAssigned && isUnclear:
		return Awaited
	case now.Sub(t.awaitedSince) >= Patience:
		return Outdated
	}
	return Awaited
}
