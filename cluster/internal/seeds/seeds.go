// Package seeds resolves the entries of cluster.join to addresses.
package seeds

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const (
	// MaxSeeds bounds the addresses from a file or a name.
	MaxSeeds = 1024

	schemeDNS  = "dns+"
	schemeFile = "file:"
)

// hostResolver looks up the addresses of a name.
type hostResolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// Resolve returns the addresses of host:port, dns+name:port or file:PATH. A nil resolver is the system's.
func Resolve(ctx context.Context, resolver hostResolver, seed string) ([]netip.AddrPort, error) {
	path, ok := strings.CutPrefix(seed, schemeFile)
	if !ok {
		return resolveHostPort(ctx, resolver, strings.TrimPrefix(seed, schemeDNS))
	}
	lines, err := readSeedFile(path)
	if err != nil {
		return nil, err
	}
	var all []netip.AddrPort
	var errs error
	for _, line := range lines { // a file may not refer to another file
		found, err := resolveHostPort(ctx, resolver, strings.TrimPrefix(line, schemeDNS))
		all, errs = append(all, found...), errors.Join(errs, err)
	}
	return all, errs
}

// CheckFile returns an error for each invalid line of a seed file, or one error if the file is unreadable.
func CheckFile(path string) (errs []error) {
	lines, err := readSeedFile(path)
	if err != nil {
		return []error{err}
	}
	for _, line := range lines {
		if _, _, err := splitSeed(strings.TrimPrefix(line, schemeDNS)); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", path, err))
		}
	}
	return errs
}

func readSeedFile(path string) ([]string, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var lines []string
	for s := bufio.NewScanner(transform.NewReader(f, unicode.BOMOverride(transform.Nop))); ; {
		if !s.Scan() || len(lines) == MaxSeeds {
			return lines, s.Err()
		}
		if line := strings.TrimSpace(s.Text()); line != "" && !strings.HasPrefix(line, "#") {
			lines = append(lines, line)
		}
	}
}

// resolveHostPort returns all addresses of host:port. A nil resolver is the system's.
func resolveHostPort(ctx context.Context, resolver hostResolver, seed string) ([]netip.AddrPort, error) {
	host, port, err := splitSeed(seed)
	if err != nil {
		return nil, err
	}
	if addr, err := netip.ParseAddr(host); err == nil {
		return []netip.AddrPort{netip.AddrPortFrom(addr.Unmap(), port)}, nil
	}
	if resolver == nil {
		resolver = net.DefaultResolver
	}
	addrs, err := resolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	var all []netip.AddrPort
	for _, addr := range addrs {
		all = append(all, netip.AddrPortFrom(addr.Unmap(), port))
	}
	return all, nil
}

func splitSeed(seed string) (host string, port uint16, err error) {
	host, digits, err := net.SplitHostPort(seed)
	if err != nil || host == "" {
		return "", 0, fmt.Errorf("%q is not host:port, dns+name:port or file:PATH", seed)
	}
	n, err := strconv.ParseUint(digits, 10, 16)
	if err != nil || n == 0 {
		return "", 0, fmt.Errorf("%q has no valid port", seed)
	}
	return host, uint16(n), nil
}
