package hostaddress

import (
	"slices"
	"time"
)

// Patience is how long a host waits for its address, or for the route from it, before it accepts the source of the default route.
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

	onlyDefault  bool      // at the last confirmation, only the default route had this source
	awaitedSince time.Time // zero while the address is confirmed
}

// Check judges the address.
func (t *Tracker) Check(n Network, now time.Time) Verdict {
	own := slices.DeleteFunc(slices.Clone(n.Routes), func(r Route) bool { return r.Source.IP != t.Address.IP })
	if len(own) > 0 {
		t.Address, t.awaitedSince = own[0].Source, time.Time{}
		t.onlyDefault = !slices.ContainsFunc(own, func(r Route) bool { return r.Specific })
		return Confirmed
	}
	if t.awaitedSince.IsZero() {
		t.awaitedSince = now
	}
	routed := len(n.Routes) > 0
	switch {
	case !routed && n.Has(t.Address.IP): // the name server may be down
		return Awaited
	case n.isRenumbered(t.Address):
		return Outdated
	case routed && (n.Routes[0].Specific || t.onlyDefault):
		return Outdated
	case now.Sub(t.awaitedSince) >= Patience:
		return Outdated
	}
	return Awaited
}
