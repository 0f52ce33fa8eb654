package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Addresses that are reserved for documentation (RFC 5737, RFC 3849). No host has them, and the default route leads to them.
var (
	documentationAddr4 = netip.MustParseAddr("198.51.100.254")
	documentationAddr6 = netip.MustParseAddr("2001:db8:ffff:ffff::fffe")
)

// uplink is a route on which packets leave the host.
type uplink struct {
	name   string // of the interface
	index  int
	mtu    int
	source netip.Addr // the host's address on this route
	remote netip.Addr // an address on this route that no host has
}

// defaultUplink returns the default route for the address family of a subnet, and false if there is none.
func defaultUplink(pods netip.Prefix) (uplink, bool) {
	if pods.Addr().Is6() {
		return routeTo(documentationAddr6)
	}
	return routeTo(documentationAddr4)
}

// routeTo asks the kernel for a route, so that metrics and routing rules count, as those of a VPN.
func routeTo(remote netip.Addr) (uplink, bool) {
	routes, err := netlink.RouteGet(remote.AsSlice())
	if err != nil || len(routes) == 0 || routes[0].Type != unix.RTN_UNICAST {
		return uplink{}, false
	}
	route := routes[0]
	link, err := netlink.LinkByIndex(route.LinkIndex)
	if err != nil || link.Attrs().Flags&net.FlagLoopback != 0 {
		return uplink{}, false
	}
	u := uplink{name: link.Attrs().Name, index: route.LinkIndex, mtu: link.Attrs().MTU, source: addrOf(route.Src), remote: remote}
	if route.MTU > 0 {
		u.mtu = min(u.mtu, route.MTU)
	}
	return u, u.source.IsValid()
}

// localUplinks returns the routes to the subnets that the host is on, in the address family of the pods' subnet. For an interface
// whose subnet has no spare address, only the name, the index and the MTU are set.
func (c Config) localUplinks(pods netip.Prefix) ([]uplink, error) {
	addresses, err := netlink.AddrList(nil, int(familyOf(pods.Addr())))
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("cannot list the host's addresses: %w", err)
	}
	var list []uplink
	for _, a := range addresses {
		if !a.IP.IsGlobalUnicast() || slices.ContainsFunc(list, func(u uplink) bool { return u.index == a.LinkIndex }) {
			continue
		}
		link, err := netlink.LinkByIndex(a.LinkIndex)
		if err != nil || link.Attrs().Name == c.Bridge || link.Attrs().Flags&net.FlagLoopback != 0 || !hasCarrier(link) {
			continue
		}
		u, ok := routeTo(spareAddress(prefixOf(a.IPNet)))
		if !ok || u.index != a.LinkIndex {
			u = uplink{name: link.Attrs().Name, index: a.LinkIndex, mtu: link.Attrs().MTU}
		}
		list = append(list, u)
	}
	return list, nil
}

func hasCarrier(link netlink.Link) bool { return link.Attrs().RawFlags&unix.IFF_LOWER_UP != 0 }

// isLinkUp reports whether an interface exists and has a carrier.
func isLinkUp(index int) bool {
	link, err := netlink.LinkByIndex(index)
	return err == nil && hasCarrier(link)
}

// spareAddress returns an address of a subnet that is not given to hosts: the first one in IPv4, which Linux routes since 5.14, and a
// reserved anycast address (RFC 2526) in IPv6. It is invalid for a subnet that is too small.
func spareAddress(subnet netip.Prefix) netip.Addr {
	switch {
	case subnet.Addr().Is4() && subnet.Bits() <= 30:
		return subnet.Masked().Addr()
	case subnet.Addr().Is6() && subnet.Bits() <= 120:
		return lastAddress(subnet)
	}
	return netip.Addr{}
}

func lastAddress(subnet netip.Prefix) netip.Addr {
	bytes := subnet.Addr().AsSlice()
	for i, mask := range net.CIDRMask(subnet.Bits(), len(bytes)*8) {
		bytes[i] |= ^mask
	}
	address, _ := netip.AddrFromSlice(bytes)
	return address
}

func addrOf(ip net.IP) netip.Addr {
	address, _ := netip.AddrFromSlice(ip)
	return address.Unmap()
}

func prefixOf(subnet *net.IPNet) netip.Prefix {
	bits, _ := subnet.Mask.Size()
	return netip.PrefixFrom(addrOf(subnet.IP), bits)
}
