package network

import (
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// mainRulePriority is that of the kernel's own rule for the table main.
const mainRulePriority = 32766

// describeDiversion returns "" if the kernel sends the packets for pods to the bridge. A VPN prevents that with a broad route in a table
// that is asked before main. Unlike a conflict, it refuses no pod, because a daemon may need no network.
func (n *Network) describeDiversion() string {
	bridge, err := netlink.LinkByName(n.cfg.Bridge)
	if err != nil || !hasCarrier(bridge) {
		return "" // there is no pod
	}
	for _, subnet := range bridgeSubnets(n.cfg.Bridge) {
		firstPod := subnet.Addr().Next().Next()
		r := lookUpRoute(firstPod)
		// routeOverlaps judges the routes of the table main.
		if r.link == bridge.Attrs().Index || r.table == unix.RT_TABLE_MAIN || r.isLocal {
			continue
		}
		cause := "no route leads to them"
		if r.table != unix.RT_TABLE_UNSPEC {
			cause = fmt.Sprintf("the route %s takes their packets", r)
		}
		return fmt.Sprintf("pods in %s get no answers, because %s. Run this now and at each boot: %s", subnet, cause, ruleForPods(subnet))
	}
	return ""
}

// ruleForPods returns the command that makes the kernel look up a subnet in the table main, before all other rules.
func ruleForPods(subnet netip.Prefix) string {
	first := mainRulePriority
	rules, _ := netlink.RuleList(int(familyOf(subnet.Addr()))) // the next check corrects the priority
	for _, rule := range rules {
		if rule.Priority > 0 {
			first = min(first, rule.Priority)
		}
	}
	program := "ip"
	if subnet.Addr().Is6() {
		program = "ip -6"
	}
	return fmt.Sprintf("%s rule add to %s lookup main priority %d", program, subnet, first-1)
}
