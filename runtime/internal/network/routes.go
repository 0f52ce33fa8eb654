package network

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	// minNetworkBits is the shortest prefix of a route to a network. A shorter one is a default route, which a VPN may split into halves.
	minNetworkBits = 8

	// A host with more than manyRoutes routes is a router. Its routes are listed once in routerInterval, because that can take seconds.
	manyRoutes     = 10_000
	routerInterval = 5 * time.Minute
)

// route is an entry of a routing table.
type route struct {
	to       netip.Prefix
	via      netip.Addr // invalid without a gateway
	link     int        // the index of the interface; 0 with several next hops
	table    int
	isLocal  bool // to an address of this host
	linkDown bool
}

func routeOf(r netlink.Route) route {
	out := route{via: addrOf(r.Gw), link: r.LinkIndex, table: r.Table, isLocal: r.Type == unix.RTN_LOCAL, linkDown: r.Flags&unix.RTNH_F_LINKDOWN != 0}
	if r.Dst != nil {
		out.to = prefixOf(r.Dst)
	}
	return out
}

// String returns the route in the form of ip route.
func (r route) String() string {
	text := r.to.String()
	if r.via.IsValid() {
		text += " via " + r.via.String()
	}
	if name := linkName(r.link); name != "" {
		text += " dev " + name
	}
	if r.table != unix.RT_TABLE_MAIN {
		text += fmt.Sprint(" table ", r.table)
	}
	return text
}

// linkName returns "" for an interface that does not exist. Package net would read all interfaces.
func linkName(index int) string {
	link, err := netlink.LinkByIndex(index)
	if err != nil {
		return ""
	}
	return link.Attrs().Name
}

// bridgeIndex returns 0 before the first pod.
func (c Config) bridgeIndex() int {
	link, err := netlink.LinkByName(c.Bridge)
	if err != nil {
		return 0
	}
	return link.Attrs().Index
}

// overlaps reports whether the route leads to a network that has addresses of a subnet.
func (r route) overlaps(subnet netip.Prefix) bool {
	return r.to.Bits() >= minNetworkBits && r.to.Overlaps(subnet)
}

// lookUpRoute returns the entry that the kernel chooses for an address, after its routing rules. It is zero if there is none.
func lookUpRoute(to netip.Addr) route {
	found, _ := netlink.RouteGetWithOptions(to.AsSlice(), &netlink.RouteGetOptions{FIBMatch: true}) // fails if there is no route
	if len(found) == 0 {
		return route{}
	}
	return routeOf(found[0])
}

// routesInto returns the routes of all tables that overlap one of the subnets or have their gateway in it, except those of the bridge.
// total counts all routes that it has read.
func (c Config) routesInto(subnets []netip.Prefix) (routes []route, total int, err error) {
	if len(subnets) == 0 {
		return nil, 0, nil
	}
	bridge := c.bridgeIndex()
	allTables := &netlink.Route{Table: unix.RT_TABLE_UNSPEC}
	err = netlink.RouteListFilteredIter(netlink.FAMILY_ALL, allTables, netlink.RT_FILTER_TABLE, func(entry netlink.Route) bool {
		total++
		r := routeOf(entry)
		onBridge := bridge != 0 && r.link == bridge
		touches := func(subnet netip.Prefix) bool { return r.overlaps(subnet) || subnet.Contains(r.via) }
		if entry.Type == unix.RTN_UNICAST && !onBridge && slices.ContainsFunc(subnets, touches) {
			routes = append(routes, r)
		}
		return true
	})
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, 0, fmt.Errorf("cannot list the host's routes: %w", err)
	}
	return routes, total, nil
}

// routeCache limits the cost of the periodic calls of routesInto on a router. It is safe for concurrent use.
type routeCache struct {
	mu      sync.Mutex
	subnets []netip.Prefix
	routes  []route
	expires time.Time
}

func (k *routeCache) routesInto(c Config, subnets []netip.Prefix) ([]route, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if time.Now().Before(k.expires) && slices.Equal(k.subnets, subnets) {
		return k.routes, nil
	}
	routes, total, err := c.routesInto(subnets)
	if total > manyRoutes {
		k.subnets, k.routes, k.expires = subnets, routes, time.Now().Add(routerInterval)
	}
	return routes, err
}
