package joining

import (
	"net"
	"net/netip"
	"slices"

	"github.com/picketd/picket/internal/join"
)

// explainAddresses adds to the error of an enrollment that no door has answered what this host knows about the addresses involved.
func (h *Host) explainAddresses(err error, doors []string, t Target) error {
	reason := join.ReasonOf(err)
	if reason != join.ReasonUnreachable && reason != join.ReasonOtherFleet {
		return err
	}
	for _, door := range doors {
		host, _, _ := net.SplitHostPort(door)
		switch {
		case h.isInPodSubnet(host):
			return join.Errorf(reason, "%v. The door's address %s is in this host's runtime.podCIDR, so the bridge of the pods may hide it: "+
				"set runtime.podCIDR to an unused subnet, restart picketd, and replace the pods", err, host)
		case t.hasAddress(host) && len(doors) > 1:
			return join.Errorf(reason, "%v. This host has the address %s too, so it has connected to itself: give that door another address", err, host)
		case t.hasAddress(host): // as with virtual machines that all have the same address behind NAT
			return join.Errorf(reason, "the token's door has the address %s, but this host has that address too, and connects to itself. "+
				"On the door, choose an address that other hosts can reach, and use the new token: %s", host, join.ChangeAddressCommand)
		}
	}
	if h.isInPodSubnet(t.Network.Address) {
		return join.Errorf(reason, "%v. This host's address %s is in its runtime.podCIDR, and a door with pods in the same subnet cannot answer it: "+
			"set runtime.podCIDR to an unused subnet on all hosts", err, t.Network.Address)
	}
	return err
}

// hasAddress ignores loopback, which several agents on one machine may use.
func (t Target) hasAddress(host string) bool {
	isOwn := host == t.Network.Address || slices.Contains(t.Network.Choices, host)
	return isOwn && !net.ParseIP(host).IsLoopback()
}

func (h *Host) isInPodSubnet(host string) bool {
	address, _ := netip.ParseAddr(host) // no subnet contains a name
	return slices.ContainsFunc(h.PodSubnets, func(subnet netip.Prefix) bool { return subnet.Contains(address) })
}
