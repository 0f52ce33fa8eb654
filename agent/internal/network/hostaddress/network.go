package hostaddress

import (
	"net"
	"net/netip"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/netif"
)

// Addresses of the ranges for documentation, to which only a default route leads.
const (
	internet4 = "192.0.2.1:9"
	internet6 = "[2001:db8::1]:9"
)

// podBridge is the bridge of picket's pods, whose address no other host can reach.
const podBridge = "picket0"

// Address is an address of this host.
type Address struct {
	IP        netip.Addr `json:"ip"`
	Interface string     `json:"interface"`
}

// pathSamples is how often a route is looked up to see all its paths. A multipath route chooses the path by the random port of a socket.
const pathSamples = 32

// maxRoutedSeeds bounds the seeds whose routes are read.
const maxRoutedSeeds = 16

// Route is the kernel's way to another host.
type Route struct {
	To     netip.AddrPort
	Source Address
	// Specific is set if the other host is in the network of the source, or the default route has another source.
	Specific bool
	// ToSelf is set if this host has the address of the seed, which may be a floating address.
	ToSelf bool
	// Works is set if a ping has shown that the host would be reached at the source. Read does not set it.
	Works bool
}

// Routes lead to several hosts.
type Routes []Route

func (routes Routes) startAt(ip netip.Addr) bool {
	return slices.ContainsFunc(routes, func(r Route) bool { return r.Source.IP == ip })
}

func (routes Routes) allStartAt(ip netip.Addr) bool {
	return len(routes) > 0 && !slices.ContainsFunc(routes, func(r Route) bool { return r.Source.IP != ip })
}

func (routes Routes) toOtherHosts() Routes {
	return slices.DeleteFunc(slices.Clone(routes), func(r Route) bool { return r.ToSelf })
}

// firstWorking ignores the routes that start at own.
func (routes Routes) firstWorking(own netip.Addr) (Route, bool) {
	for _, r := range routes.toOtherHosts() {
		if r.Works && r.Source.IP != own {
			return r, true
		}
	}
	return Route{}, false
}

func (routes Routes) destinations() (hosts []netip.AddrPort) {
	for _, r := range routes {
		hosts = append(hosts, r.To)
	}
	return hosts
}

// Seeds is where the entries of cluster.join lead.
type Seeds struct {
	Hosts      []netip.AddrPort
	Incomplete bool // an entry has no address at the moment
}

// addresses returns a sorted list, which is never nil.
func (s Seeds) addresses() []netip.Addr {
	list := []netip.Addr{}
	for _, host := range s.Hosts {
		list = append(list, host.Addr())
	}
	slices.SortFunc(list, netip.Addr.Compare)
	return slices.Compact(list)
}

// Network is the state of the host's network at one moment.
type Network struct {
	Assigned []Address // without link-local addresses
	Seeds    Seeds
	ToSeeds  Routes     // in the order of cluster.join
	ToPeers  Routes     // to a few hosts that are alive
	Default  Address    // the source of the default route
	Default6 netip.Addr // the same for IPv6
	// Reached is set if the fleet has just answered a ping at the host's address. Read does not set it.
	Reached bool
}

// Read asks the kernel for the host's addresses and routes. Of several paths, it prefers the path from own. It sends nothing.
func Read(own netip.Addr, seeds Seeds, peers []netip.AddrPort) Network {
	n := Network{Seeds: seeds}
	networks := map[netip.Addr]netip.Prefix{}
	addresses, _ := netif.Addresses() // without them, there is no address to move to
	for _, a := range addresses {
		if a.Interface != podBridge {
			n.Assigned = append(n.Assigned, Address{IP: a.Addr(), Interface: a.Interface})
			networks[a.Addr()] = a.Prefix
		}
	}

	routesTo := func(hosts []netip.AddrPort) (routes Routes) {
		for _, host := range hosts {
			toSelf := n.has(host.Addr())
			ip := preferredSource(host.String(), own)
			if toSelf && networks[own].Contains(host.Addr()) {
				ip = own // a floating address in the host's own network leads to no other network
			}

			if source, isAssigned := n.find(ip); isAssigned {
				isSpecific := networks[ip].Contains(host.Addr()) || !isDefaultSource(ip)
				routes = append(routes, Route{To: host, Source: source, Specific: isSpecific, ToSelf: toSelf})
			}
		}
		return routes
	}
	n.ToSeeds = routesTo(seeds.Hosts[:min(len(seeds.Hosts), maxRoutedSeeds)])
	n.ToPeers = routesTo(peers)
	n.Default, _ = n.find(sourceTowards(internet4))
	n.Default6 = sourceTowards(internet6)
	return n
}

func isDefaultSource(ip netip.Addr) bool {
	if ip.Is4() {
		return preferredSource(internet4, ip) == ip
	}
	return preferredSource(internet6, ip) == ip
}

// preferredSource is sourceTowards, but returns preferred if any path has that source.
func preferredSource(addrPort string, preferred netip.Addr) (source netip.Addr) {
	for range pathSamples {
		source = sourceTowards(addrPort)
		if source == preferred || !source.IsValid() || !preferred.IsValid() {
			break
		}
	}
	return source
}

// firstSeed returns the zero Route if no seed has a route.
func (n Network) firstSeed() Route {
	if len(n.ToSeeds) == 0 {
		return Route{}
	}
	return n.ToSeeds[0]
}

// bestRoute returns the route that most likely leads to the fleet.
func (n Network) bestRoute() Route {
	return slices.Concat(n.ToPeers, n.ToSeeds, Routes{{Source: n.Default}})[0]
}

func (n Network) find(ip netip.Addr) (Address, bool) {
	i := slices.IndexFunc(n.Assigned, func(a Address) bool { return a.IP == ip })
	if i < 0 {
		return Address{}, false
	}
	return n.Assigned[i], true
}

func (n Network) has(ip netip.Addr) bool {
	_, assigned := n.find(ip)
	return assigned
}

// siblingOf returns another address of the same family on an address's interface.
func (n Network) siblingOf(own Address) (Address, bool) {
	for _, a := range n.Assigned {
		isAlike := a.IP.Is4() == own.IP.Is4() && !a.IP.IsLoopback()
		if a.Interface == own.Interface && a != own && isAlike {
			return a, true
		}
	}
	return Address{}, false
}

// sourceTowards returns the address from which this host would send to addrPort, or an invalid one if there is no route. Connecting a
// UDP socket sends nothing, it only asks the routing table.
func sourceTowards(addrPort string) netip.Addr {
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
