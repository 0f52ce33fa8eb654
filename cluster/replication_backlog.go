package cluster

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/picketd/picket/cluster/internal/merkle"
)

// A host that joins or restarts lacks megabytes in a large fleet, and every peer has them. So it fetches from one peer at a time.

const (
	// manyUnknown is the number of unknown hosts from which their notices are a backlog. A short answer cannot be told from gossip, so a
	// host would wait for it in vain.
	manyUnknown = 500
	// awaitRoster is how long a host waits for the notices that it has requested, before it asks another host.
	awaitRoster = 2 * time.Second
	// awaitMoreNotices is how long it waits for the next message of an answer.
	awaitMoreNotices = 300 * time.Millisecond
)

// rosterBacklog tracks a request for many notices.
type rosterBacklog struct {
	until      atomic.Pointer[time.Time]
	turnedAway atomic.Uint64 // the count at the last request
}

func (b *rosterBacklog) isAwaited() bool {
	until := b.until.Load()
	return until != nil && time.Now().Before(*until)
}

func (b *rosterBacklog) awaitFor(d time.Duration) { b.until.Store(new(time.Now().Add(d))) }

// awaitBacklog waits for other comparisons while this host lacks the statuses of many hosts, or fetches them. waited reports that the
// sets may have changed meanwhile. The caller calls done at the end of its comparison.
func (r *Replication) awaitBacklog(ctx context.Context) (waited bool, done func()) {
	statuses := 0
	r.sets[setStatuses].withTree(func(t *merkle.Tree) { statuses = t.Count })
	if len(r.backlog) == 0 && statuses+smallFleet >= r.config.Membership.members.aliveCount() {
		return false, func() {}
	}
	waited = len(r.backlog) > 0
	select {
	case r.backlog <- struct{}{}:
		return waited, func() { <-r.backlog }
	case <-time.After(awaitFetch):
	case <-ctx.Done():
	}
	return true, func() {}
}
