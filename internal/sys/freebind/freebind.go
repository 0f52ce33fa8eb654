// Package freebind listens on addresses that no network interface has yet, such as that of a VPN that starts after picketd.
package freebind

import (
	"errors"
	"net"
	"syscall"
)

// Config returns the configuration of such a listener. The listener receives traffic whenever an interface has its address.
func Config() *net.ListenConfig {
	return &net.ListenConfig{Control: func(_, _ string, socket syscall.RawConn) error {
		var err error
		// The IPv4 option applies to IPv6 sockets too.
		failed := socket.Control(func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, syscall.IP_FREEBIND, 1) })
		return errors.Join(failed, err)
	}}
}
