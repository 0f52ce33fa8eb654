// Package outbound has the host's settings for servers outside the fleet: its proxies, its CAs and the home directory with its logins.
// Pulls, OpenID Connect, wave checks, credential helpers and providers, and image verifiers all get them here. They are read for each use.
//
// Connections to other hosts of the fleet and to pods never use these settings.
package outbound

import (
	"context"
	"net"
	"os"
	"os/user"
)

// Host locates the settings. The zero value uses only the environment of this process.
type Host struct {
	Containerd string                                                               // its socket
	Dial       func(ctx context.Context, network, address string) (net.Conn, error) // nil is TCP
}

// Environ returns the variables that a program needs, in addition to picketd's own, to reach the servers that pulls reach.
func (h Host) Environ() []string {
	return append(h.Proxies().environ(), "HOME="+HomeDir())
}

// HomeDir returns the home directory of picketd's user, "" if there is none. systemd does not set HOME for a system service.
func HomeDir() string {
	if home := os.Getenv("HOME"); home != "" {
		return home
	}
	if current, err := user.Current(); err == nil {
		return current.HomeDir
	}
	return ""
}
