package network

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// overlap is an interface, a route or a peer that has addresses in a subnet of the bridge.
type overlap struct {
	subnet netip.Prefix
	text   string // what it is, and the fix; "" if there is no overlap
	// conflict means that the host cannot reach both the pods and the other party. Without it, addresses that are in use may be hidden,
	// but picketd knows of none.
	conflict bool
}

// err returns nil if there is no overlap.
func (o overlap) err() error {
	if o.text == "" {
		return nil
	}
	return errors.New(o.text)
}

// CheckPodCIDR returns an error if the built-in network overlaps an interface, a route or a peer of the host.
func (c Config) CheckPodCIDR() error {
	if c.CNIConf != "" {
		return nil
	}
	subnets := c.podSubnets()
	routes, _, err := c.routesInto(subnets)
	return cmp.Or(worstOf(c.findOverlaps(subnets, routes)).err(), err)
}

// checkNewSubnets returns an error if the bridge must not get one of the subnets. A conflict with a subnet that the bridge already has is
// only reported: it does not get worse with another pod, and an update must be able to replace a pod.
func (c Config) checkNewSubnets(subnets []netip.Prefix) error {
	present := bridgeSubnets(c.Bridge)
	added := slices.DeleteFunc(slices.Clone(subnets), func(s netip.Prefix) bool { return slices.Contains(present, s) })
	routes, _, err := c.routesInto(added)
	if o := worstOf(c.findOverlaps(added, routes)); o.conflict {
		return o.err()
	}
	return err
}

// overlaps returns the overlaps of the subnets that new pods get, and of those that pods have left on the bridge.
func (n *Network) overlaps() ([]overlap, error) {
	ranges := n.cfg.ranges()
	if ranges.Loading {
		return nil, nil
	}
	var subnets []netip.Prefix
	if n.cfg.CNIConf == "" && !ranges.isAwaited() {
		subnets = slices.Clone(n.cfg.podSubnets())
	}
	for _, subnet := range bridgeSubnets(n.cfg.Bridge) {
		isPlugins := n.cfg.CNIConf != "" && !slices.Contains(n.cfg.podSubnets(), subnet) // see yieldRange
		if n.gateways.isClaimed(subnet) && !isPlugins && !slices.Contains(subnets, subnet) {
			subnets = append(subnets, subnet)
		}
	}
	routes, err := n.routes.routesInto(n.cfg, subnets)
	return n.cfg.findOverlaps(subnets, routes), err
}

// worstOf returns the first conflict, or else the first overlap.
func worstOf(list []overlap) overlap {
	if len(list) == 0 {
		return overlap{}
	}
	return list[max(0, slices.IndexFunc(list, func(o overlap) bool { return o.conflict }))]
}

// findOverlaps returns the worst overlap of each subnet that has any. routes are from routesInto.
func (c Config) findOverlaps(subnets []netip.Prefix, routes []route) (list []overlap) {
	for _, subnet := range subnets {
		all := slices.Concat(c.interfaceOverlaps(subnet), c.peerOverlaps(subnet), c.routeOverlaps(subnet, routes))
		if len(all) > 0 {
			list = append(list, worstOf(all))
		}
	}
	return list
}

// interfaceOverlaps finds another interface with an address in the subnet. An interface that is newer than the bridge's subnet does not get
// the pods' packets, and is left to routeOverlaps.
func (c Config) interfaceOverlaps(subnet netip.Prefix) []overlap {
	if slices.Contains(c.ranges().Host, subnet) {
		if err := c.checkCollision([]netip.Prefix{subnet}); err != nil {
			return []overlap{{subnet, err.Error(), true}}
		}
		return nil
	}
	addresses, _ := listAddresses(nil) // routesInto reports that netlink fails
	bridge := c.bridgeIndex()
	isOnBridge := bridge != 0 && slices.Contains(bridgeSubnets(c.Bridge), subnet)
	for _, a := range addresses {
		isNewer := isOnBridge && a.LinkIndex > bridge
		if isNewer || !subnet.Contains(addrOf(a.IP)) {
			continue
		}
		if name := linkName(a.LinkIndex); name != "" && name != c.Bridge {
			text := fmt.Sprintf("runtime.podCIDR: interface %s has %s, which is in %s: choose an unused subnet", name, a.IPNet, subnet)
			return []overlap{{subnet, text, true}}
		}
	}
	return nil
}

// peerOverlaps finds a peer whose packets the bridge gets, or would get.
func (c Config) peerOverlaps(subnet netip.Prefix) []overlap {
	if c.Ranges == nil {
		return nil
	}
	find := c.Ranges().Peers
	if find == nil {
		return nil
	}
	peers, gateway := find(subnet), subnet.Addr().Next()
	toPods := lookUpRoute(gateway.Next())
	for _, peer := range slices.SortedFunc(maps.Keys(peers), netip.Addr.Compare) {
		r := lookUpRoute(peer)
		hasOwnRule := r.to.IsValid() && r.table != unix.RT_TABLE_MAIN && r.table != toPods.table
		keepsRoute := r.to.Bits() > subnet.Bits() || hasOwnRule
		if peer == gateway || !keepsRoute {
			return []overlap{c.newOverlap(subnet, fmt.Sprintf("contains %s, the address of %s", peer, peers[peer]), true)}
		}
	}
	return nil
}

// routeOverlaps finds the routes that compete with the bridge's route.
func (c Config) routeOverlaps(subnet netip.Prefix, routes []route) (list []overlap) {
	gateway := subnet.Addr().Next()
	toPods := lookUpRoute(gateway.Next())
	for _, r := range routes {
		if r.via == gateway {
			list = append(list, c.newOverlap(subnet, fmt.Sprintf("contains the gateway of the route %s", r), true))
		}
		if !r.overlaps(subnet) || c.leadsToPods(r, subnet) {
			continue
		}
		// A broader route may have no host in the subnet. A narrower route keeps its packets, and costs only the pods that get its addresses.
		isWithin := r.to.Bits() >= subnet.Bits()
		hasGateway := r.table == unix.RT_TABLE_MAIN && r.to.Contains(gateway)
		takesPods := r.to == toPods.to && r.table == toPods.table
		conflict := isWithin && !r.linkDown && (hasGateway || takesPods)
		list = append(list, c.newOverlap(subnet, fmt.Sprintf("overlaps the route %s", r), conflict))
	}
	return list
}

// leadsToPods reports whether a route that overlaps a subnet is meant for the fleet's pods: it covers several hosts' ranges, leads to the
// new owner of a former range, or names this host as the gateway of its own range.
func (c Config) leadsToPods(r route, subnet netip.Prefix) bool {
	if r.via.IsValid() && lookUpRoute(r.via).isLocal {
		return true
	}
	ranges := c.ranges()
	inFleet := slices.ContainsFunc(ranges.Fleet, func(f netip.Prefix) bool { return f.Bits() <= r.to.Bits() && f.Overlaps(r.to) })
	inOwnRange := slices.Contains(ranges.Host, subnet) && r.to.Bits() >= subnet.Bits()
	isTunnelAddress := r.to.IsSingleIP() && r.to.Addr() == subnet.Addr() // no pod gets it
	return (inFleet && !inOwnRange) || isTunnelAddress
}

func (c Config) newOverlap(subnet netip.Prefix, what string, conflict bool) overlap {
	name, fix := "runtime.podCIDR", "set runtime.podCIDR to an unused subnet and restart picketd"
	switch {
	case slices.Contains(c.ranges().Host, subnet):
		name, fix = "the host's pod range", "use a ClusterCIDR that no network overlaps"
	case c.CNIConf != "" || !slices.Contains(c.podSubnets(), subnet):
		name, fix = "the former pod range", "replace the pods that are still in that range"
	}
	effect := "so pods without hostNetwork cannot have these addresses too"
	if !conflict {
		effect = "so pods without hostNetwork may hide hosts that have the same addresses"
		fix = "if there are such hosts, " + fix
	}
	return overlap{subnet, fmt.Sprintf("%s %s %s, %s: %s", name, subnet, what, effect, fix), conflict}
}
