package pod

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"syscall"
)

// reachableAt returns the address at which probes and hooks reach a pod with an IP. A pod with hostNetwork has the address that its host
// had when the agent started. If the host has lost that address, the daemon is not at fault, and the address may be another machine's by
// now. Then loopback stands in for it, until the agent has restarted with the new address.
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

// isLocal reports whether the host has an address. To bind a socket costs less than to list the interfaces, and sends nothing.
func isLocal(address netip.Addr) bool {
	socket, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(address, 0)))
	if err == nil {
		_ = socket.Close() // nothing was written
	}
	return !errors.Is(err, syscall.EADDRNOTAVAIL)
}
