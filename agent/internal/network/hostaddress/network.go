// Package hostaddress decides when a host of a fleet gives up its address.
//
// The address is the source of the routes to the seeds of cluster.join. But at a boot, a VPN, a bond, a VLAN or a static route may come
// later than picketd, and until then the default route seems to lead to the seeds. So a host keeps the address that it had for
// [Patience], unless that address was only the source of the default route.
package hostaddress

import (
	"net"
	"net/netip"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// Addresses of the ranges for documentation, to which only a default route leads.
const (
	Internet4 = "192.0.2.1:9"
	Internet6 = "[2001:db8::1]:9"
)

// podBridge is the bridge of picket's pods, whose address no other host can reach.
const podBridge = "picket0"

// Address is an address of this host.
type Address struct {
	IP        netip.Addr `json:"ip"`
	Interface string     `json:"interface"`
}

// Route is the kernel's way to a seed.
type Route struct {
	Source Address
	// Specific is set if the seed is in the network of the source, or the default route has another source.
	Specific bool
	// ToSelf is set if this host has the seed's address.
	ToSelf bool
}

// Network is the state of the host's network at one moment.
type Network struct {
	Assigned []Address // without link-local addresses
	Routes   []Route   // to the seeds that have one, in the order of cluster.join
	// Unresolved is set if a name in cluster.join has no address. Read does not set it.
	Unresolved bool
}

// Read asks the kernel for the host's addresses, and for its routes to the seeds. It sends nothing.
func Read(seeds []netip.AddrPort) (n Network) {
	networks := map[Address]netip.Prefix{}
	links, _ := net.Interfaces() // the next check tries again
	for _, link := range links {
		addresses, _ := link.Addrs()
		for _, text := range addresses {
			prefix, err := netip.ParsePrefix(text.String())
			if err != nil || prefix.Addr().IsLinkLocalUnicast() {
				continue
			}
			a := Address{IP: prefix.Addr(), Interface: link.Name}
			n.Assigned, networks[a] = append(n.Assigned, a), prefix
		}
	}
	defaults := []netip.Addr{SourceTowards(Internet4), SourceTowards(Internet6)}
	for _, seed := range seeds {
		source, assigned := n.find(SourceTowards(seed.String()))
		if !assigned || source.Interface == podBridge {
			continue
		}
		specific := networks[source].Contains(seed.Addr()) || !slices.Contains(defaults, source.IP)
		n.Routes = append(n.Routes, Route{Source: source, Specific: specific, ToSelf: n.Has(seed.Addr())})
	}
	return n
}

func (n Network) find(ip netip.Addr) (Address, bool) {
	i := slices.IndexFunc(n.Assigned, func(a Address) bool { return a.IP == ip })
	if i < 0 {
		return Address{}, false
	}
	return n.Assigned[i], true
}

// Has reports whether an interface has an address.
func (n Network) Has(ip netip.Addr) bool {
	_, assigned := n.find(ip)
	return assigned
}

// isRenumbered reports whether the interface of an address has got another address in its place.
func (n Network) isRenumbered(a Address) bool {
	return !n.Has(a.IP) && slices.ContainsFunc(n.Assigned, func(other Address) bool {
		return other.Interface == a.Interface && other.IP.Is4() == a.IP.Is4()
	})
}

// SourceTowards returns the address from which this host would send to addrPort, or an invalid one if there is no route. Connecting a
// UDP socket sends nothing, it only asks the routing table.
func SourceTowards(addrPort string) netip.Addr {
	dialer := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		const preferPublic = 2 // IPV6_PREFER_SRC_PUBLIC: a temporary address changes every day. The option fails for IPv4.
		return c.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_ADDR_PREFERENCES, preferPublic)
		})
	}}
	c, err := dialer.Dial("udp", addrPort)
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}
