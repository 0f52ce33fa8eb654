package pod

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"syscall"
)

// reachableAt returns the address at which probes and hooks reach a pod. A hostNetwork pod has the IP that its host had when the agent
// started. If the host has lost that IP, which may belong to another machine by now, loopback is used until the agent restarts.
func (c *Config) reachableAt(ip string) string {
	address, err := netip.ParseAddr(ip)
	if err != nil || address.IsLoopback() || !slices.Contains(c.Host().IPs, ip) || isLocal(address) {
		return ip
	}
	if address.Is6() {
		return "::1"
	}
	return "127.0.0.1"
}

// isLocal reports whether the address is assigned to this host. Binding a socket is cheaper than listing the interfaces.
func isLocal(address netip.Addr) bool {
	socket, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(address, 0)))
	if err == nil {
		_ = socket.Close() // nothing was written
	}
	return !errors.Is(err, syscall.EADDRNOTAVAIL)
}
