package network

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// peerUplink returns a route to the pods of another host, in the address family of one of the host's ranges. It returns false if the host
// has no route into the fleet's ranges other than a default or summary route.
func (c Config) peerUplink(pods netip.Prefix) (uplink, bool) {
	ranges := c.ranges()
	if !slices.Contains(ranges.Host, pods) {
		return uplink{}, false
	}
	routes, _ := netlink.RouteList(nil, int(familyOf(pods.Addr()))) // the next pass finds them
	for _, route := range routes {
		if route.Dst == nil {
			continue
		}
		to := prefixOf(route.Dst)
		if !slices.ContainsFunc(ranges.Fleet, func(f netip.Prefix) bool { return f.Bits() <= to.Bits() && f.Overlaps(to) }) {
			continue
		}
		if u, ok := routeTo(spareAddress(to)); ok && u.remote.IsValid() && u.name != c.Bridge {
			return u, true
		}
	}
	return uplink{}, false
}

// checkIncoming returns a refusal if the host does not forward a new connection from a pod on another host to one of its own pods.
func (p *probe) checkIncoming(pods netip.Prefix) error {
	u, ok := p.cfg.peerUplink(pods)
	if !ok || p.tap == nil {
		return nil
	}
	flow := tuple{probeSource(pods), netip.AddrPortFrom(u.remote, portDNS)}
	t, err := openTrap(flow)
	if err != nil {
		return err
	}
	defer func() {
		t.close()
		p.commits += t.commits
	}()
	v, err := p.sendPacket(t, u.index, tuple{flow.to, flow.from}.buildPacket(unix.IPPROTO_UDP))
	if err != nil || v.passed || !isLinkUp(p.bridge) || !isLinkUp(u.index) {
		return err
	}
	packets := "traffic from the pods of other hosts on " + u.name
	if v.table == firewalldTable {
		fleet := inFamily(iptablesFor(pods.Addr().AsSlice()), p.cfg.ranges().Fleet)
		return refusal{fmt.Errorf("firewalld blocks %s (chain %s): for each of the ranges %s and for the hosts' network, run firewall-cmd --permanent "+
			"--zone=trusted --add-source=RANGE, and then firewall-cmd --reload", packets, v.chain, fleet)}
	}
	return p.cfg.refusalFor(v, packets, pods)
}
