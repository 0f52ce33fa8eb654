package network

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
)

// Ranges are the address ranges of the built-in network in a fleet. The zero value selects Config.PodCIDR.
type Ranges struct {
	// Host has at most one subnet of each address family. New pods get an address from each.
	Host []netip.Prefix
	// Fleet contains the ranges of all hosts. Traffic from Host to Fleet is not masqueraded. While Fleet is set and Host is not, new pods
	// wait.
	Fleet []netip.Prefix
	// Loading means that the ranges are not known yet, so Run changes nothing.
	Loading bool
	// Peers returns the addresses in a subnet that the host must reach, with descriptions such as "a name server". It may be nil, and may
	// take some seconds.
	Peers func(subnet netip.Prefix) map[netip.Addr]string
}

// isAwaited reports whether new pods wait for the host's range.
func (r Ranges) isAwaited() bool { return len(r.Host) == 0 && len(r.Fleet) > 0 }

// RangeStatus lists what keeps pods from using the host's range.
type RangeStatus struct {
	// Err is the reason why the range cannot be used, or why pods on other hosts cannot use it.
	Err error
	// Outdated has the uids of the pods that are on another subnet.
	Outdated []string
	// Overlap describes an overlap with another network that is not an Err: no pod is on the bridge, or no address is known to be hidden.
	Overlap string
	// Diversion describes a route of another table that takes the packets for pods.
	Diversion string
}

// errNoRange keeps a pod off Config.PodCIDR, where its address would also be that of pods on other hosts.
var errNoRange = errors.New("waiting for this host's pod range (spec.podCIDR of its Node), which a door assigns from a ClusterCIDR; if this " +
	"persists, run picket status")

func (c Config) ranges() Ranges {
	if c.Ranges == nil || c.CNIConf != "" {
		return Ranges{}
	}
	return c.Ranges()
}

// podSubnets returns the subnets for new pods. subnetsFor reports a PodCIDR that is invalid.
func (c Config) podSubnets() []netip.Prefix {
	list, _ := c.subnetsFor(c.ranges())
	return list
}

func (c Config) subnetsFor(r Ranges) (list []netip.Prefix, err error) {
	if len(r.Host) > 0 {
		return r.Host, nil
	}
	for cidr := range strings.SplitSeq(c.PodCIDR, ",") {
		subnet, err := netip.ParsePrefix(cidr)
		if err != nil {
			return list, fmt.Errorf("runtime.podCIDR: %w", err)
		}
		list = append(list, subnet.Masked())
	}
	return list, nil
}

// activeSubnets returns the subnets for new pods, followed by the earlier subnets that the bridge still has.
func (c Config) activeSubnets() []netip.Prefix {
	list := slices.Clone(c.podSubnets())
	for _, subnet := range bridgeSubnets(c.Bridge) {
		if !slices.Contains(list, subnet) {
			list = append(list, subnet)
		}
	}
	return list
}

// subnetSource returns the name of the setting that podSubnets come from.
func (c Config) subnetSource() string {
	if len(c.ranges().Host) > 0 {
		return "the Node's spec.podCIDRs"
	}
	return "runtime.podCIDR"
}

// subnetsToAttach returns the subnets of a pod. A pod that is on the bridge already has a link, and keeps its subnets.
func (c Config) subnetsToAttach(link *podLink) ([]netip.Prefix, error) {
	r := c.ranges()
	subnets, err := c.subnetsFor(r)
	switch {
	case link != nil && link.hasAll(subnets):
		return subnets, err
	case link != nil:
		return link.subnets, nil
	case r.isAwaited():
		return nil, errNoRange
	case err != nil:
		return nil, err
	}
	return subnets, c.checkNewSubnets(subnets)
}

// checkCollision returns an error if the subnet of another interface overlaps one of the host's ranges.
func (c Config) checkCollision(ranges []netip.Prefix) error {
	if len(ranges) == 0 {
		return nil
	}
	addresses, err := listAddresses(nil)
	if err != nil {
		return err
	}
	for _, a := range addresses {
		theirs := prefixOf(a.IPNet)
		for _, subnet := range ranges {
			if !theirs.Overlaps(subnet) || (theirs.IsSingleIP() && theirs.Addr() == subnet.Addr()) { // tunnels take this address, which no pod gets
				continue
			}
			if name := linkName(a.LinkIndex); name != "" && name != c.Bridge {
				return fmt.Errorf("the host's pod range %s overlaps %s of interface %s: change the interface's address, or use a ClusterCIDR that "+
					"no host network overlaps", subnet, theirs, name)
			}
		}
	}
	return nil
}

// RangeStatus returns the state of the host's range as of Run's last pass, with its current overlaps.
func (n *Network) RangeStatus() RangeStatus {
	status, _ := n.rangeStatus.Load().(RangeStatus)
	overlaps, err := n.overlaps()
	if err != nil {
		n.log.Warn("cannot check whether the pod range overlaps another network", "error", err)
	}
	worst := worstOf(overlaps)
	if worst.conflict && n.cfg.hasPodsIn(worst.subnet) {
		status.Err = cmp.Or(status.Err, worst.err())
	}
	if status.Err != nil {
		return status
	}
	status.Diversion = n.describeDiversion()
	if status.Diversion == "" {
		status.Overlap = worst.text
	}
	return status
}

// hasPodsIn reports whether the bridge has a subnet, and any pod.
func (c Config) hasPodsIn(subnet netip.Prefix) bool {
	bridge, err := netlink.LinkByName(c.Bridge)
	return err == nil && hasCarrier(bridge) && slices.Contains(bridgeSubnets(c.Bridge), subnet)
}
