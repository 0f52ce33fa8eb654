package network

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// gateways manages the bridge's addresses: the first address of each subnet that pods are on. After a change of the host's range, the
// bridge has both subnets until the last pod on the old subnet is gone.
type gateways struct {
	cfg  Config
	pods podLinks
	// dir has an empty file for each subnet that pods have been on. Any other address of the bridge belongs to an admin.
	dir string
	// attaching is read-locked from when a new pod's gateways are added until the pod has its addresses.
	attaching sync.RWMutex
}

func (g *gateways) claimPath(subnet netip.Prefix) string {
	return filepath.Join(g.dir, strings.ReplaceAll(subnet.String(), "/", "_"))
}

func (g *gateways) isClaimed(subnet netip.Prefix) bool {
	_, err := os.Stat(g.claimPath(subnet))
	return err == nil
}

// isOwn reports whether a subnet is one that pods get addresses from, or once did. An admin or a pod may have added others.
func (g *gateways) isOwn(subnet netip.Prefix) bool {
	return g.isClaimed(subnet) || slices.Contains(g.cfg.podSubnets(), subnet)
}

// claim records that the bridge has a subnet's gateway for pods.
func (g *gateways) claim(subnet netip.Prefix) error {
	if g.isClaimed(subnet) {
		return nil
	}
	if err := cmp.Or(os.MkdirAll(g.dir, 0o700), os.WriteFile(g.claimPath(subnet), nil, 0o600)); err != nil {
		return fmt.Errorf("cannot record the pod subnet %s: %w", subnet, err)
	}
	return nil
}

// prune removes the claimed subnets that neither existing nor new pods need. It returns the pods on the bridge that are not on exactly the
// subnets for new pods.
func (g *gateways) prune() (outdated []string, err error) {
	current, present := g.cfg.podSubnets(), bridgeSubnets(g.cfg.Bridge)
	isOld := func(subnet netip.Prefix) bool {
		return slices.Contains(present, subnet) && !slices.Contains(current, subnet)
	}
	if !slices.ContainsFunc(present, isOld) && (len(present) == 0 || len(g.cfg.ranges().Host) < 2) { // with two, a pod may lack one
		return nil, nil
	}
	g.attaching.Lock()
	defer g.attaching.Unlock()
	bridge, err := netlink.LinkByName(g.cfg.Bridge)
	if err != nil {
		return nil, fmt.Errorf("cannot find bridge %s: %w", g.cfg.Bridge, err)
	}
	links, err := g.pods.listAll()
	if err != nil {
		return nil, err
	}
	used := map[netip.Prefix]bool{}
	for _, uid := range slices.Sorted(maps.Keys(links)) {
		if link := links[uid]; link.port.Attrs().MasterIndex == bridge.Attrs().Index && len(link.subnets) > 0 {
			for _, subnet := range link.subnets {
				used[subnet], err = true, cmp.Or(err, g.claim(subnet)) // an earlier release may have added it
			}
			if !link.hasAll(current) || slices.ContainsFunc(link.subnets, isOld) {
				outdated = append(outdated, uid)
			}
		}
	}
	unused := slices.DeleteFunc(slices.Clone(present), func(subnet netip.Prefix) bool { return used[subnet] || !isOld(subnet) || !g.isClaimed(subnet) })
	return outdated, errors.Join(err, g.remove(bridge, unused, used))
}

func (g *gateways) remove(bridge netlink.Link, unused []netip.Prefix, used map[netip.Prefix]bool) error {
	var errs []error
	for _, old := range unused {
		g.cfg.Log.Info("removing a subnet without pods from the pod bridge", "subnet", old)
		err := netlink.AddrDel(bridge, &netlink.Addr{IPNet: gatewayOf(old)})
		if err == nil {
			err = os.Remove(g.claimPath(old))
		}
		errs = append(errs, err)
		for subnet := range used {
			if subnet.Addr() == old.Addr() { // an interface has an IPv6 address only once, so the two subnets shared it
				errs = append(errs, addGateway(bridge, gatewayOf(subnet)))
			}
		}
	}
	return errors.Join(errs...)
}

func gatewayOf(subnet netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: subnet.Addr().Next().AsSlice(), Mask: net.CIDRMask(subnet.Bits(), subnet.Addr().BitLen())}
}

func addGateway(bridge netlink.Link, gateway *net.IPNet) error {
	address := &netlink.Addr{IPNet: gateway}
	if gateway.IP.To4() == nil {
		address.Flags = unix.IFA_F_NODAD // pods can use it at once
	}
	if err := netlink.AddrAdd(bridge, address); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("cannot configure bridge %s with the address %s: %w", bridge.Attrs().Name, gateway, err)
	}
	return nil
}

// bridgeSubnets returns the subnets whose gateway is the bridge. It returns nil if there is no bridge.
func bridgeSubnets(name string) (list []netip.Prefix) {
	bridge, err := netlink.LinkByName(name)
	if err != nil {
		return nil
	}
	addresses, _ := listAddresses(bridge) // the next call finds them
	for _, a := range addresses {
		if p := prefixOf(a.IPNet); p.Addr().IsGlobalUnicast() && p.Addr() == p.Masked().Addr().Next() {
			list = append(list, p.Masked())
		}
	}
	return list
}

// listAddresses returns the addresses of an interface, or for nil of all interfaces.
func listAddresses(link netlink.Link) ([]netlink.Addr, error) {
	addresses, err := netlink.AddrList(link, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("cannot list the host's addresses: %w", err)
	}
	return addresses, nil
}
