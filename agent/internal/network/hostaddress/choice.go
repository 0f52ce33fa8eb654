package hostaddress

import (
	"net/netip"
	"slices"
	"strings"
)

// Loopback is the address of a host without any other address.
const Loopback = "127.0.0.1"

// Origin is how an address was found; later values are more reliable.
type Origin int

// The origins of an address.
const (
	FromInterface    Origin = iota // there was no route to any host
	fromDefaultRoute               // the source address towards the internet
	FromSeed                       // the source address towards a host of cluster.join
	fromLastRun                    // the previous run has used or chosen it
)

// Choice is the IP at which other hosts reach this host during one run of the agent.
type Choice struct {
	IP   string
	From Origin
	// OnlyIPv6 is set if the host has IPv6, and no IPv4 address except on the bridges of containers.
	OnlyIPv6 bool

	memory *Memory // set only for fromLastRun
}

// Choose returns the address for a host that remembers none: the source address towards the first routable seed, or else towards the
// internet. A host without a network must start its pods too: it gets the address of an interface, or loopback.
func (n Network) Choose() Choice {
	own, onBridges := n.GlobalIPs()
	hasIPv4 := slices.ContainsFunc(own, netip.Addr.Is4)
	choose := func(ip netip.Addr, from Origin) Choice {
		return Choice{IP: ip.String(), From: from, OnlyIPv6: ip.Is6() && !hasIPv4}
	}

	all := slices.Concat(own, onBridges)
	switch {
	case len(n.ToSeeds) > 0:
		return choose(n.ToSeeds[0].Source.IP, FromSeed)
	case n.Default.IP.IsValid():
		return choose(n.Default.IP, fromDefaultRoute)
	case !hasIPv4 && n.Default6.IsGlobalUnicast():
		// This counts as the address of an interface, so that IPv4 replaces it if DHCP answers later.
		return choose(n.Default6, FromInterface)
	case len(all) > 0:
		return choose(all[0], FromInterface)
	}
	return Choice{IP: Loopback, From: FromInterface}
}

// containerBridges are the prefixes of the bridges that other programs create for their containers and virtual machines.
var containerBridges = []string{"docker", "podman", "cni", "virbr", "lxcbr", "lxdbr", "incusbr"}

// GlobalIPs returns the global addresses of the host, IPv4 first, without those of picket's own interfaces.
func (n Network) GlobalIPs() (own, onContainerBridges []netip.Addr) {
	for _, a := range n.Assigned {
		isNamed := func(prefix string) bool { return strings.HasPrefix(a.Interface, prefix) }
		switch {
		case isNamed("picket"), !a.IP.IsGlobalUnicast():
			// No other host reaches it.
		case slices.ContainsFunc(containerBridges, isNamed):
			onContainerBridges = append(onContainerBridges, a.IP)
		default:
			own = append(own, a.IP)
		}
	}
	return own, onContainerBridges
}

// isReplacedBy reports whether now replaces the address of a host that is alone. isGone is set if no interface has that address.
func (c Choice) isReplacedBy(now Choice, isGone bool) bool {
	switch {
	case now.IP == c.IP:
		return false
	case now.From > c.From:
		return true
	case now.From > FromInterface:
		return isGone
	}

	// There is no route. A standalone host may never get one, and follows its interfaces.
	followsInterfaces := c.From == FromInterface || isGone
	return followsInterfaces && c.IP != Loopback && now.IP != Loopback
}
