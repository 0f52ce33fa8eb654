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

// Synced is closed when this host has completed a comparison with another host.
//
// Deprecated: Use CatchUp with InitialSync.
func (r *Replication) Synced() <-chan struct{} { return r.catchUp.synced }

// Complete waits until this host has all contents that it needs. It returns false if ctx is cancelled first.
//
// Deprecated: Use CatchUp.Wait with ContentsPresent.
func (r *Replication) Complete(ctx context.Context) bool { return r.contents.waitForAll(ctx) }

// Current reports whether this host is up to date. If not, caughtUp is closed when the attempt to catch up ends, or is nil if waiting is useless.
//
// Deprecated: Use CatchUp.Wait with UpToDate.
func (r *Replication) Current() (current bool, caughtUp <-chan struct{}) {
	return r.catchUp.startAttempt(true)
}

// IsCurrent reports whether this host is up to date.
//
// Deprecated: Use CatchUp.Has with UpToDate.
func (r *Replication) IsCurrent() bool { return r.catchUp.Has(UpToDate) }
