// Package resolvconf reads the configuration of the host's resolver.
package resolvconf

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
)

const (
	// Path is the file that programs read.
	Path = "/etc/resolv.conf"
	// ResolvedPath is where systemd-resolved writes the real name servers. Path then has only its stub on loopback.
	ResolvedPath = "/run/systemd/resolve/resolv.conf"
)

// Read returns the content of the file path or, if that lists a stub on loopback, of the file resolved. A missing file is empty.
func Read(path, resolved string) (string, error) {
	data, err := os.ReadFile(path)
	if err != nil && !os.IsNotExist(err) {
		return "", fmt.Errorf("cannot read the host's resolv.conf: %w", err)
	}
	if slices.ContainsFunc(Servers(string(data)), IsLoopback) {
		if upstream, err := os.ReadFile(resolved); err == nil {
			return string(upstream), nil
		}
	}
	return string(data), nil
}

// Servers returns the name servers in the content of a file.
func Servers(text string) (servers []string) {
	for line := range strings.Lines(text) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == "nameserver" {
			servers = append(servers, fields[1])
		}
	}
	return servers
}

// IsLoopback reports whether a name server has a loopback address.
func IsLoopback(address string) bool {
	ip, err := netip.ParseAddr(address)
	return err == nil && ip.IsLoopback()
}
