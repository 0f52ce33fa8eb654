package cluster

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
)

// Guarantee is a sense in which a host has caught up with the fleet. CatchUp lists which operation needs which guarantee.
type Guarantee int

// The guarantees. InitialSync is reached once after the start. RosterKnown and UpToDate are lost with every gap in the contact with other
// hosts (contactTracker), for example while this host is down, suspended or partitioned.
const (
	// RosterKnown means that this host has fetched another host's roster since the last gap, or has tried and reached no host.
	RosterKnown Guarantee = iota
	// InitialSync means that this host has completed a comparison with another host since it started.
	InitialSync
	// ContentsPresent means InitialSync, and that this host has the contents of all private objects that it needs.
	ContentsPresent
	// UpToDate means that this host has fetched another host's roster, objects and statuses since the last gap.
	UpToDate
)

const (
	// SyncTimeout bounds the wait for InitialSync and ContentsPresent. After it a host proceeds with the data that it has.
	SyncTimeout = 10 * time.Second
	// catchUpTimeout is how long a host looks for another host after a gap, and catchUpRetryDelay the pause between two tries.
	catchUpTimeout    = 2500 * time.Millisecond
	catchUpRetryDelay = catchUpTimeout / 50
	// isolatedRetryDelay is the pause after an attempt that reached no host.
	isolatedRetryDelay = 2 * time.Second
	// catchUpFanout is how many hosts are asked at once: some may be down, and the first response counts.
	catchUpFanout = 3
)

// CatchUp decides whether this host has caught up with the fleet. Callers name the Guarantee that they need:
//
//   - Serving or comparing with another host waits for RosterKnown. Otherwise a deleted host, or the holder of a replaced certificate, could
//     read and write.
//   - A request to the API with a certificate waits for UpToDate, because this host may have missed a revocation.
//   - Users' writes, backups, manifest files and image pulls wait for ContentsPresent after a start. Otherwise a write could lose to a newer
//     version or bring back a replaced one, a backup could be incomplete, and the registry would be asked for an image that other hosts have.
//   - The agent's own writes (exclusions, stages, rollbacks, digests of tags, the fleet level), the recovery of archived objects and the
//     pruning of replaced versions check InitialSync and retry later, because they are derived from objects that may be stale.
//   - Re-signing objects and creating the hash key check UpToDate as well. They write a new generation, which could overwrite a version that
//     this host has missed.
//
// No guarantee is a consensus: one other host is enough, and every wait is bounded, so that an isolated host keeps working. The only host of
// a fleet has nothing to catch up with, and neither has a nil CatchUp, which stands for a host that has not joined yet.
type CatchUp struct {
	*replicationEnv
	contact  *contactTracker
	contents *contentFetcher
	compare  func(ctx context.Context, node string) (differed bool, gained int, err error)

	hasMetOthers bool // the stored roster had other hosts at the start, including those that have left

	synced   chan struct{} // closed by the first successful scheduled comparison
	syncOnce sync.Once

	// attempt is the state of the attempts to get UpToDate.
	attempt struct {
		sync.Mutex
		done    chan struct{} // closed when the running attempt ends; nil if none is running
		awaited bool          // a caller waits for the running attempt
		ended   time.Time     // of the last attempt
	}
	// rosterCheck is the state of the attempts to get RosterKnown.
	rosterCheck struct {
		sync.Mutex
		done     chan struct{} // closed when the running check ends; nil if none is running
		gaps     int           // the gapCount at the last successful check, plus 1; 0 before the first
		failedAt time.Time     // the lastContact at the end of the last check, if that reached no host
	}
}

// CatchUp returns the CatchUp of this host.
func (r *Replication) CatchUp() *CatchUp { return r.catchUp }

// Has reports whether all the guarantees hold, without blocking. It is for work that is retried later. If UpToDate does not hold and other
// hosts are reachable, Has starts to catch up in the background.
func (c *CatchUp) Has(needs ...Guarantee) bool {
	return c == nil || !slices.ContainsFunc(needs, func(need Guarantee) bool { return !c.holds(need) })
}

func (c *CatchUp) holds(need Guarantee) bool {
	switch need {
	case RosterKnown:
		c.rosterCheck.Lock()
		defer c.rosterCheck.Unlock()
		return c.isRosterKnown()
	case UpToDate:
		return c.isStandalone() || c.isUpToDate()
	}
	select {
	case <-c.synced:
		return need == InitialSync || c.isStandalone() || c.contents.missing() == nil
	default:
		return c.isStandalone()
	}
}

// Wait waits for a guarantee, and returns false if it has timed out or ctx is cancelled. The wait for RosterKnown and UpToDate also ends,
// with true, when no other host can be reached.
func (c *CatchUp) Wait(ctx context.Context, need Guarantee) bool {
	switch {
	case c == nil:
		return true
	case need == RosterKnown:
		return waitClosed(ctx, c.startRosterCheck())
	case need == UpToDate:
		_, done := c.startAttempt(true)
		return waitClosed(ctx, done)
	case c.isStandalone():
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, SyncTimeout)
	defer cancel()
	return waitClosed(ctx, c.synced) && (need == InitialSync || c.contents.waitForAll(ctx))
}

// Trigger starts to get UpToDate as Wait does, but returns at once.
func (c *CatchUp) Trigger() {
	if c != nil {
		c.startAttempt(true)
	}
}

// waitClosed waits until done is closed, and returns false if ctx is cancelled first. A nil channel counts as closed.
func waitClosed(ctx context.Context, done <-chan struct{}) bool {
	if done == nil {
		return true
	}
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// timeout returns catchUpTimeout, extended like maxSilence. Users' requests wait that long, so a local stall does not extend it.
func (c *CatchUp) timeout() time.Duration {
	return catchUpTimeout + c.config.Membership.contactPatience()/2
}

func (c *CatchUp) markSynced() { c.syncOnce.Do(func() { close(c.synced) }) }

// isStandalone reports whether there is no host to sync with. A new host with seeds cannot know that before it has met them.
func (c *CatchUp) isStandalone() bool {
	knowsFleet := c.config.NoSeeds || c.hasMetOthers
	return knowsFleet && !c.roster.hasOtherHosts(c.config.Node)
}

func (c *CatchUp) isUpToDate() bool {
	if time.Since(c.contact.lastContact()) > c.contact.maxSilence() {
		return !c.config.Membership.hasOthers()
	}
	upToDate, _ := c.startAttempt(false)
	return upToDate
}

// startAttempt starts to catch up in the background unless this host is up to date. done is closed when the attempt ends. It is nil if waiting
// is useless, because the last attempt that a caller waited for reached no host.
func (c *CatchUp) startAttempt(awaited bool) (upToDate bool, done <-chan struct{}) {
	now := time.Now()
	upToDate, isolated := c.contact.state(now)
	if upToDate {
		return true, nil
	}
	a := &c.attempt
	a.Lock()
	defer a.Unlock()
	if a.done == nil && (!isolated || now.Sub(a.ended) >= isolatedRetryDelay) {
		if !c.config.Membership.hasOthers() {
			return true, nil
		}
		if c.start(func() { c.runAttempt(isolated) }) {
			a.done, a.awaited = make(chan struct{}), false
		}
	}
	a.awaited = a.awaited || awaited
	if isolated {
		return false, nil
	}
	return false, a.done
}

// runAttempt retries for catchUpTimeout, because a host that has just started finds other hosts soon. An isolated host tries only once.
func (c *CatchUp) runAttempt(isolated bool) {
	began := time.Now()
	gaps, caughtUp := c.contact.gapCount(began), c.syncWithAny()
	for !caughtUp && !isolated && c.ctx.Err() == nil && time.Since(began) < catchUpTimeout {
		chans.Sleep(c.ctx, catchUpRetryDelay)
		gaps, caughtUp = c.contact.gapCount(time.Now()), c.syncWithAny()
	}
	a := &c.attempt
	a.Lock()
	defer a.Unlock()
	c.contact.recordAttempt(time.Now(), gaps, caughtUp, a.awaited)
	close(a.done)
	a.done, a.ended = nil, time.Now()
}

// syncWithAny syncs with several hosts at once, and returns when the first has succeeded or all have failed.
func (c *CatchUp) syncWithAny() bool {
	nodes := c.randomHosts(catchUpFanout)
	ctx, cancel := context.WithTimeout(c.ctx, 2*callTimeout)
	defer cancel()
	results := make(chan error, len(nodes))
	for _, node := range nodes {
		c.start(func() { results <- c.syncWith(ctx, node) })
	}
	for range nodes {
		select {
		case err := <-results:
			if err == nil {
				return true
			}
			c.log.Debug("cannot sync with a peer", "error", err)
		case <-c.ctx.Done():
			return false
		}
	}
	return false
}

// syncWith fetches the notices and the elements that this host lacks from another host.
func (c *CatchUp) syncWith(ctx context.Context, node string) error {
	rosterCtx, cancel := context.WithTimeout(ctx, c.timeout())
	defer cancel()
	if err := c.fetchRoster(rosterCtx, node); err != nil {
		return err
	}
	_, _, err := c.compare(ctx, node)
	return err
}

// randomHosts returns at most n other live hosts. After a long partition all hosts count as failed; then it chooses among the failed hosts.
func (c *CatchUp) randomHosts(n int) []string {
	nodes := c.liveMembers()
	if len(nodes) == 0 {
		nodes = c.config.Membership.addressableHosts()
	}
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes[:min(len(nodes), n)]
}

// isRosterKnown implements RosterKnown. A failed check counts until the next contact. The caller holds rosterCheck's lock.
func (c *CatchUp) isRosterKnown() bool {
	r := &c.rosterCheck
	return r.gaps == c.contact.gapCount(time.Now())+1 || (!r.failedAt.IsZero() && r.failedAt.Equal(c.contact.lastContact()))
}

// startRosterCheck returns a channel that is closed when the running check ends; nil if the roster is known or the Replication is closed.
func (c *CatchUp) startRosterCheck() <-chan struct{} {
	r := &c.rosterCheck
	r.Lock()
	defer r.Unlock()
	if c.isRosterKnown() {
		return nil
	}
	if r.done == nil && c.start(c.runRosterCheck) {
		r.done = make(chan struct{})
	}
	return r.done
}

func (c *CatchUp) runRosterCheck() {
	ctx, cancel := context.WithTimeout(c.ctx, c.timeout())
	defer cancel()
	gaps, known := c.contact.gapCount(time.Now()), !c.config.Membership.hasOthers()
	for !known && ctx.Err() == nil {
		gaps = c.contact.gapCount(time.Now())
		nodes := c.randomHosts(1)
		known = len(nodes) > 0 && c.fetchRoster(ctx, nodes[0]) == nil
		if !known {
			chans.Sleep(ctx, catchUpRetryDelay)
		}
	}
	r := &c.rosterCheck
	r.Lock()
	defer r.Unlock()
	r.failedAt = c.contact.lastContact()
	if known {
		r.gaps, r.failedAt = gaps+1, time.Time{}
	}
	close(r.done)
	r.done = nil
}

// fetchRoster fetches the notices that this host lacks from another host.
func (c *CatchUp) fetchRoster(ctx context.Context, node string) error {
	notices, err := c.call(ctx, node, pathRoster, c.roster.encodeSummary(), maxMessage)
	if err != nil {
		return err
	}
	return c.config.Membership.mergeNotices(notices)
}
