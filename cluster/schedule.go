package cluster

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/picketd/picket/cluster/internal/overlay"
)

// neighbours returns this host's current neighbours, and schedules a comparison with new ones.
func (r *Replication) neighbours() []string {
	epoch := r.config.Membership.epoch.Load()
	r.mu.Lock()
	near, at, looked, known := r.neighbourNames, r.neighboursEpoch, r.neighboursTime, r.rosterVersion
	r.mu.Unlock()
	if at == epoch+1 || time.Since(looked) < refreshEvery {
		return near
	}
	roster := r.roster.Version()
	if roster != known {
		r.refreshSets(false)
	}
	members := r.liveMembers()
	now := overlay.Neighbours(r.config.Node, members)
	next, _ := overlay.Ring(r.config.Node, now)
	r.monitor.links.next.Store(&next)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, node := range now {
		if !slices.Contains(r.neighbourNames, node) {
			r.stateOf(node).reset(time.Now())
		}
	}
	r.resetFailures()
	r.otherHosts = len(members)
	r.neighbourNames, r.neighboursEpoch, r.neighboursTime, r.rosterVersion = now, epoch+1, time.Now(), roster // 0 means never computed
	return now
}

// resetFailures resets the backoff of hosts with a new roster entry, and of all hosts if this host has a new entry: the host may have been
// admitted, or have a new certificate. The caller holds mu.
func (r *Replication) resetFailures() {
	roster := r.roster
	own, _ := roster.Standing(r.config.Node)
	for node, d := range r.peerStates {
		is, _ := roster.Standing(node)
		if d.failures > 0 && (is.Entry != d.entry || own.Entry != r.ownEntry) {
			d.reset(time.Now())
		}
		d.entry = is.Entry
	}
	r.ownEntry = own.Entry
}

// neighboursCurrent reports whether the neighbours were computed in this epoch of the Membership.
func (r *Replication) neighboursCurrent(epoch uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.neighboursEpoch == epoch+1
}

// liveMembers returns the other hosts of the fleet that are alive, sorted.
func (r *Replication) liveMembers() []string {
	var names []string
	for node := range r.config.Membership.members.aliveHosts() {
		if r.roster.inFleet(node) {
			names = append(names, node)
		}
	}
	slices.Sort(names)
	return names
}

// scheduleRegular schedules the regular comparison.
func (r *Replication) scheduleRegular(now time.Time) {
	if r.monitor.links.compared.Swap(false) {
		return
	}
	near := r.neighbours()
	r.nextNeighbour++
	at := r.nextNeighbour
	if at%randomEvery == 0 {
		near, at = r.liveMembers(), rand.Int()
	}
	if len(near) > 0 {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.stateOf(near[at%len(near)]).scheduleAt(now)
	}
}

// compareWithNeighbours schedules a comparison with each neighbour except one.
func (r *Replication) compareWithNeighbours(except string) {
	for _, node := range r.neighbours() {
		if node != except {
			r.compareSoon(node)
		}
	}
}

// compareSoon schedules a comparison after a hint that a host's sets differ. It does not block.
func (r *Replication) compareSoon(node string) {
	if node == r.config.Node || !r.roster.inFleet(node) {
		return
	}
	r.mu.Lock()
	d := r.stateOf(node)
	d.scheduleAt(maxTime(time.Now(), d.last.Add(d.backoff())))
	r.mu.Unlock()
	r.wake()
}

// stateOf returns the state of a host, which must be in the fleet: that bounds their number. The caller holds mu.
func (r *Replication) stateOf(node string) *peerState {
	d := r.peerStates[node]
	if d == nil {
		d = &peerState{forgedLeft: maxForged}
		r.peerStates[node] = d
	}
	return d
}

func (r *Replication) wake() { wake(r.signal) }

// startDue starts the comparisons that are due, the oldest first. It returns when to call it again, which is no later than regular.
func (r *Replication) startDue(now, regular time.Time) time.Time {
	digest := r.sets.digest()
	r.mu.Lock()
	defer r.mu.Unlock()
	var due []string
	for node, d := range r.peerStates {
		switch {
		case !r.config.Membership.members.isAlive(node) || !r.roster.inFleet(node):
			d.due, d.mismatch = time.Time{}, mismatch{} // if it returns as a neighbour, or with a differing push/pull, a comparison is scheduled again
		case d.mismatch.digest == digest:
			d.mismatch = mismatch{}
		case d.hasMismatch() && !now.Before(d.mismatch.checkAt):
			d.mismatch = mismatch{}
			d.scheduleAt(now)
		case d.hasMismatch():
			regular = minTime(regular, d.mismatch.checkAt)
		}
		if !d.due.IsZero() && !d.comparing {
			due = append(due, node)
		}
	}
	slices.SortFunc(due, func(a, b string) int { return r.peerStates[a].due.Compare(r.peerStates[b].due) })
	for _, node := range due {
		d := r.peerStates[node]
		if now.Before(d.due) {
			return minTime(regular, d.due)
		}
		r.startComparison(node, d) // if too many are running, the end of one wakes the loop
	}
	return regular
}

// startComparison starts a comparison unless too many are running. Hosts whose last comparison failed have a separate, smaller limit.
func (r *Replication) startComparison(node string, d *peerState) {
	running := 0
	for _, o := range r.peerStates {
		if o.comparing && (o.failures > 0) == (d.failures > 0) {
			running++
		}
	}
	if running < maxRetrying || running < maxComparing && d.failures == 0 {
		d.due, d.comparing = time.Time{}, true
		r.calls.Go(func() error { r.compareOnce(node, d); return nil })
	}
}

func minTime(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func (r *Replication) compareOnce(node string, d *peerState) {
	ctx, cancel := context.WithTimeout(r.ctx, 2*callTimeout)
	defer cancel()
	r.awaitRoster(ctx)
	began := time.Now()
	differed, gained, err := r.compareWith(ctx, node)
	r.monitor.objects.recordComparison(node, began, gained, err)
	r.mu.Lock()
	d.comparing = false
	d.recordResult(time.Now(), comparisonResult{took: time.Since(began), differed: differed, gained: gained, err: err})
	r.mu.Unlock()
	switch {
	case err == nil:
		r.syncOnce.Do(func() { close(r.synced) })
	case r.ctx.Err() == nil:
		r.stats.failedCalls.Add(1)
		r.log.Debug("cannot compare with another host", "node", node, "error", err)
	}
	r.wake()
}

const (
	// mismatchDelay is how long to wait before comparing with a host whose gossiped digests differ, because the changes may be in transit.
	// It doubles while such comparisons fetch nothing.
	mismatchDelay = time.Second
	// retryAfter is the delay before a failed comparison is repeated; it doubles up to compareEvery.
	retryAfter = 2 * time.Second
	// maxComparing bounds the concurrent comparisons, and maxRetrying the comparisons with hosts whose last comparison failed.
	maxComparing = 4
	maxRetrying  = 2
	// maxIdle is how many comparisons in a row may fetch nothing before backoff starts: they may still send elements.
	maxIdle = 3
	// slowComparison is how long a comparison that fetches nothing may take before it counts as failed.
	slowComparison = 3 * time.Second
	// maxForged is how many wrong signatures of one host are checked; one more is allowed every forgedInterval. Each costs as much
	// as a valid one. Honest hosts relay some after a change of certificates.
	maxForged      = 512
	forgedInterval = time.Second / 16
	warnEvery      = time.Minute
)

// peerState is the state of replication with another host. It bounds the work caused by a host that responds slowly, wrongly or endlessly,
// or whose name is used in forged gossip.
type peerState struct {
	due        time.Time // when to compare; zero: not scheduled
	mismatch   mismatch
	comparing  bool
	last       time.Time // end of the last comparison
	entry      uint64    // in the roster, as last read
	failures   int       // failed comparisons in a row
	idleRounds int       // comparisons in a row that found a difference and fetched nothing

	forgedLeft  int // wrong signatures that may still be checked
	forgedTime  time.Time
	lastWarning time.Time
}

// mismatch records that a host's gossiped digests differ from this host's.
type mismatch struct {
	digest  [rootsLength]byte
	checkAt time.Time // when to compare; zero: no mismatch
}

func (d *peerState) hasMismatch() bool { return !d.mismatch.checkAt.IsZero() }

func (d *peerState) scheduleAt(at time.Time) {
	if d.due.IsZero() || at.Before(d.due) {
		d.due = at
	}
}

// reset forgets failures and schedules a comparison: the host has become a neighbour or has come back.
func (d *peerState) reset(now time.Time) {
	d.failures, d.idleRounds = 0, 0
	d.scheduleAt(maxTime(now, d.last.Add(mismatchDelay)))
}

// recordMismatch records a host's differing digests. Repeated ones do not delay the comparison.
func (d *peerState) recordMismatch(digest [rootsLength]byte, now time.Time) {
	if d.hasMismatch() {
		d.mismatch.digest = digest
		return
	}
	d.mismatch = mismatch{digest: digest, checkAt: maxTime(now.Add(mismatchDelay), d.last.Add(d.backoff()))}
}

// backoff returns the minimum time between two comparisons, except regular ones.
func (d *peerState) backoff() time.Duration {
	if d.failures > 0 {
		return min(retryAfter<<min(d.failures-1, 8), compareEvery)
	}
	if d.idleRounds > maxIdle {
		return min(mismatchDelay<<min(d.idleRounds-maxIdle-1, 8), compareEvery)
	}
	return 0
}

func maxTime(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// comparisonResult describes a finished comparison.
type comparisonResult struct {
	took     time.Duration
	differed bool
	gained   int
	err      error
}

func (d *peerState) recordResult(now time.Time, o comparisonResult) {
	d.last = now
	if o.gained > 0 {
		d.idleRounds = 0
	} else if o.differed {
		d.idleRounds++
	}
	switch {
	case o.gained > 0 && o.err != nil: // it takes long, or the sets change meanwhile
		d.failures = 0
		d.scheduleAt(now.Add(mismatchDelay))
	case o.err != nil || o.gained == 0 && o.took > slowComparison:
		d.failures++
		d.scheduleAt(now.Add(d.backoff()))
	default:
		d.failures = 0
		if !o.differed {
			d.idleRounds = 0
		}
	}
}

// spendForgeries subtracts wrong signatures and returns how many more may be checked now.
func (d *peerState) spendForgeries(now time.Time, forged int) int {
	if regained := int(now.Sub(d.forgedTime) / forgedInterval); regained > 0 {
		d.forgedLeft, d.forgedTime = min(d.forgedLeft+regained, maxForged), now
	}
	d.forgedLeft -= forged
	return max(d.forgedLeft, 0)
}
