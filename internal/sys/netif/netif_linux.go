// Package netif lists the host's addresses with one request to the kernel. Package net reads all interfaces for each question, which is
// too slow for periodic checks on a host with hundreds of containers.
package netif

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// listAttempts is how often a list is requested that the kernel changes while it sends it.
const listAttempts = 3

// Address is an address of an interface, with the length of its network.
type Address struct {
	netip.Prefix
	Interface string
}

// Addresses returns all but the link-local addresses, IPv4 first.
func Addresses() ([]Address, error) {
	all, err := list()
	if err != nil {
		return nil, err
	}
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("cannot ask for the names of interfaces: %w", err)
	}
	defer func() { _ = unix.Close(socket) }()

	var addresses []Address
	for _, a := range all {
		if a.IP.IsLinkLocalUnicast() {
			continue
		}
		var request unix.Ifreq
		request.SetUint32(uint32(a.LinkIndex))
		if unix.IoctlIfreq(socket, unix.SIOCGIFNAME, &request) != nil {
			continue // the interface was just deleted
		}
		ip, _ := netip.AddrFromSlice(a.IP)
		bits, _ := maskOf(a).Size()
		addresses = append(addresses, Address{netip.PrefixFrom(ip.Unmap(), bits), request.Name()})
	}
	return addresses, nil
}

// InterfaceAddrs returns the same as net.InterfaceAddrs.
func InterfaceAddrs() ([]net.Addr, error) {
	all, err := list()
	addresses := make([]net.Addr, len(all))
	for i, a := range all {
		addresses[i] = &net.IPNet{IP: a.IP, Mask: maskOf(a)}
	}
	return addresses, err
}

// maskOf returns the mask of an address's network. For a point-to-point link, package netlink keeps it with the peer.
func maskOf(a netlink.Addr) net.IPMask {
	if a.Peer != nil {
		return a.Peer.Mask
	}
	return a.Mask
}

func list() (all []netlink.Addr, err error) {
	for range listAttempts {
		all, err = netlink.AddrList(nil, netlink.FAMILY_ALL)
		if !errors.Is(err, netlink.ErrDumpInterrupted) {
			return all, err
		}
	}
	return all, nil // it lacks at most a few entries
}
