package cluster

import (
	"context"
	"net/netip"
	"time"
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

// Quiet returns the live hosts with which there was no contact for the longer of least and two rounds of probes.
//
// Deprecated: Use Member.Alive. Two live hosts need not have direct contact.
func (m *Membership) Quiet(least time.Duration) map[string]bool {
	now := time.Now()
	m.members.mu.Lock()
	defer m.members.mu.Unlock()
	quiet := map[string]bool{}
	d := max(least, 2*m.profile.newConfig().ProbeInterval*time.Duration(len(m.members.hosts)))
	for node, p := range m.members.hosts {
		if p.alive && node != m.config.Node && now.Sub(p.lastContact) >= d {
			quiet[node] = true
		}
	}
	return quiet
}

// Ask pings a host in the background and calls then if it answers. It does nothing if too many calls are running.
//
// Deprecated: Use Ping.
func (m *Membership) Ask(node string, then func()) {
	m.calls.TryGo(func() error {
		if _, err := m.Ping(node); err == nil {
			then()
		}
		return nil
	})
}
