package network

import (
	"errors"
	"fmt"
	"net"
	"slices"

	cni "github.com/containernetworking/cni/pkg/types/100"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// ensureBridge creates the bridge, or completes it, as the gateway for a pod's addresses. It may be called concurrently.
func ensureBridge(name string, addresses []*cni.IPConfig) (netlink.Link, error) {
	bridge, err := netlink.LinkByName(name)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		attrs := netlink.NewLinkAttrs()
		attrs.Name = name
		if err = netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs}); err == nil || errors.Is(err, unix.EEXIST) {
			bridge, err = netlink.LinkByName(name)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("cannot create bridge %s: %w", name, err)
	}
	if bridge.Type() != "bridge" {
		return nil, fmt.Errorf("interface %s is not a bridge: rename or delete it", name)
	}
	if bridge.Attrs().Flags&net.FlagUp == 0 {
		setLinkSysctl("ipv6", name, "accept_ra", "0") // the host must not accept routes from a pod
		// A bridge without an explicit MAC address inherits the address of a port, and loses it when that pod is removed.
		if err := errors.Join(netlink.LinkSetHardwareAddr(bridge, bridge.Attrs().HardwareAddr), netlink.LinkSetUp(bridge)); err != nil {
			return nil, fmt.Errorf("cannot set bridge %s up: %w", name, err)
		}
	}
	for _, a := range addresses {
		if err := ensureGateway(bridge, &net.IPNet{IP: a.Gateway, Mask: a.Address.Mask}); err != nil {
			return nil, err
		}
	}
	return bridge, nil
}

func ensureGateway(bridge netlink.Link, gateway *net.IPNet) error {
	name, want := bridge.Attrs().Name, prefixOf(gateway)
	present, err := (&net.Interface{Index: bridge.Attrs().Index}).Addrs()
	if err != nil {
		return fmt.Errorf("cannot list the addresses of bridge %s: %w", name, err)
	}
	if slices.ContainsFunc(present, func(a net.Addr) bool { return addrOf(a.(*net.IPNet).IP) == want.Addr() }) {
		return nil
	}
	for _, a := range present {
		if other := prefixOf(a.(*net.IPNet)); other.Addr().Is4() && want.Addr().Is4() || other.Overlaps(want) {
			return fmt.Errorf("bridge %s keeps %s, the address of another runtime.podCIDR, until the next boot", name, other)
		}
	}
	address := &netlink.Addr{IPNet: gateway}
	if want.Addr().Is6() {
		address.Flags = unix.IFA_F_NODAD // pods can use it at once
	}
	if err := netlink.AddrAdd(bridge, address); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("cannot give bridge %s the address %s: %w", name, want, err)
	}
	return nil
}
