package cluster

import (
	"context"
	"net/netip"
)

// Places returns the addresses of cluster.join.
//
// Deprecated: Use SeedAddresses.
func Places(ctx context.Context, join []string) []netip.AddrPort { return SeedAddresses(ctx, join) }

// CheckPlaces validates a seed file.
//
// Deprecated: Use CheckSeedFile.
func CheckPlaces(path string) []error { return CheckSeedFile(path) }

// Raise gives this host a new roster entry.
//
// Deprecated: Use BumpRosterEntry.
func (m *Membership) Raise() error { return m.BumpRosterEntry() }
