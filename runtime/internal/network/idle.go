package network

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
)

// idlePasses is how many passes of Run in a row must find the bridge without pods. An update leaves it empty for a shorter time.
const idlePasses = 3

// reconcileIdle keeps a bridge without pods from hiding other networks.
func (w *watcher) reconcileIdle() {
	bridge, err := netlink.LinkByName(w.cfg.Bridge)
	if err != nil || hasCarrier(bridge) {
		w.emptyPasses = 0
		return
	}
	w.emptyPasses++
	if w.emptyPasses < idlePasses {
		return
	}
	overlaps, err := w.overlaps()
	if err := errors.Join(err, w.gateways.idle(bridge, overlaps)); err != nil {
		w.log.Error("cannot release the subnets of the unused pod bridge", "error", err)
	}
}

// idle makes the host ignore the routes of a bridge without pods. The bridge keeps its addresses, on which a daemon may listen, except in
// a subnet with a conflict, which the next pod then does not get. With CNIConf no pod returns, so any overlap suffices.
func (g *gateways) idle(bridge netlink.Link, overlaps []overlap) error {
	g.attaching.Lock()
	defer g.attaching.Unlock()
	links, err := g.pods.listAll()
	if err != nil {
		return err
	}
	for _, link := range links {
		if link.port.Attrs().MasterIndex == bridge.Attrs().Index { // the carrier follows later
			return nil
		}
	}
	own := slices.DeleteFunc(bridgeSubnets(g.cfg.Bridge), func(subnet netip.Prefix) bool { return !g.isClaimed(subnet) })
	if len(own) == 0 {
		return nil
	}
	setIgnoreRoutes(g.cfg.Bridge, "1")
	var released []netip.Prefix
	for _, o := range overlaps {
		mustGo := o.conflict || g.cfg.CNIConf != ""
		if mustGo && slices.Contains(own, o.subnet) {
			released = append(released, o.subnet)
		}
	}
	return g.remove(bridge, released, nil)
}

// setIgnoreRoutes sets whether the host ignores the routes of a bridge while it has no carrier. A new pod needs "0", because the kernel
// notices the carrier up to a second late.
func setIgnoreRoutes(bridge, value string) {
	const name = "ignore_routes_with_linkdown"
	for _, family := range []string{"ipv4", "ipv6"} {
		if readSysctl(family+"/conf/"+bridge+"/"+name) != value { // a write notifies followChanges
			setLinkSysctl(family, bridge, name, value)
		}
	}
}
