package cluster

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/picketd/picket/cluster/internal/overlay"
)

// scheduler chooses this host's neighbours, and decides when to compare with which host.
type scheduler struct {
	*replicationEnv
	refreshSets func(all bool)          // called when the roster has changed
	compare     func(node string)       // runs a comparison, and calls finishComparison
	ringNext    *atomic.Pointer[string] // receives the next host on the ring, for the linkChecker
	signal      chan struct{}           // wakes the Replication's loop

	mu              sync.Mutex
	peerStates      map[string]*peerState
	neighbourNames  []string  // as last computed
	otherHosts      int       // number of live hosts at that time
	neighboursEpoch uint64    // the Membership's epoch at that time
	neighboursTime  time.Time // that time
	rosterVersion   uint64    // the roster's version at that time
	ownEntry        uint64    // this host's entry in the roster at that time
	nextNeighbour   int       // index of the next neighbour to compare with; used by the loop only
}

// neighbours returns this host's current neighbours, and schedules a comparison with new ones.
func (s *scheduler) neighbours() []string {
	epoch := s.config.Membership.epoch.Load()
	s.mu.Lock()
	near, at, looked, known := s.neighbourNames, s.neighboursEpoch, s.neighboursTime, s.rosterVersion
	s.mu.Unlock()
	if at == epoch+1 || time.Since(looked) < refreshEvery {
		return near
	}
	roster := s.roster.Version()
	if roster != known {
		s.refreshSets(false)
	}
	members := s.liveMembers()
	now := overlay.Neighbours(s.config.Node, members)
	next, _ := overlay.Ring(s.config.Node, now)
	s.ringNext.Store(&next)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, node := range now {
		if !slices.Contains(s.neighbourNames, node) {
			s.stateOf(node).reset(time.Now())
		}
	}
	s.resetFailures()
	s.otherHosts = len(members)
	s.neighbourNames, s.neighboursEpoch, s.neighboursTime, s.rosterVersion = now, epoch+1, time.Now(), roster // 0 means never computed
	return now
}

// resetFailures resets the backoff of hosts with a new roster entry, and of all hosts if this host has a new entry: the host may have been
// admitted, or have a new certificate. The caller holds mu.
func (s *scheduler) resetFailures() {
	roster := s.roster
	own, _ := roster.Standing(s.config.Node)
	for node, d := range s.peerStates {
		is, _ := roster.Standing(node)
		if d.failures > 0 && (is.Entry != d.entry || own.Entry != s.ownEntry) {
			d.reset(time.Now())
		}
		d.entry = is.Entry
	}
	s.ownEntry = own.Entry
}

// neighboursCurrent reports whether the neighbours were computed in this epoch of the Membership.
func (s *scheduler) neighboursCurrent(epoch uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.neighboursEpoch == epoch+1
}

// liveMembers returns the other hosts of the fleet that are alive, sorted.
func (e *replicationEnv) liveMembers() []string {
	var names []string
	for node := range e.config.Membership.members.aliveHosts() {
		if e.roster.inFleet(node) {
			names = append(names, node)
		}
	}
	slices.Sort(names)
	return names
}

// scheduleRegular schedules the regular comparison.
func (s *scheduler) scheduleRegular(now time.Time) {
	near := s.neighbours()
	s.nextNeighbour++
	at := s.nextNeighbour
	if at%randomEvery == 0 {
		near, at = s.liveMembers(), rand.Int()
	}
	if len(near) > 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.stateOf(near[at%len(near)]).scheduleAt(now)
	}
}

// compareWithNeighbours schedules a comparison with each neighbour except one.
func (s *scheduler) compareWithNeighbours(except string) {
	for _, node := range s.neighbours() {
		if node != except {
			s.compareSoon(node)
		}
	}
}

// compareSoon schedules a comparison after a hint that a host's sets differ. It does not block.
func (s *scheduler) compareSoon(node string) {
	if node == s.config.Node || !s.roster.inFleet(node) {
		return
	}
	s.mu.Lock()
	d := s.stateOf(node)
	d.scheduleAt(maxTime(time.Now(), d.last.Add(d.backoff())))
	s.mu.Unlock()
	s.wake()
}

// stateOf returns the state of a host, which must be in the fleet: that bounds their number. The caller holds mu.
func (s *scheduler) stateOf(node string) *peerState {
	d := s.peerStates[node]
	if d == nil {
		d = &peerState{forgedLeft: maxForged}
		s.peerStates[node] = d
	}
	return d
}

func (s *scheduler) wake() { wake(s.signal) }

// startDue starts the comparisons that are due, the oldest first. It returns when to call it again, which is no later than regular.
func (s *scheduler) startDue(now, regular time.Time) time.Time {
	digest := s.sets.digest()
	s.mu.Lock()
	defer s.mu.Unlock()
	var due []string
	for node, d := range s.peerStates {
		switch {
		case !s.config.Membership.members.isAlive(node) || !s.roster.inFleet(node):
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
	slices.SortFunc(due, func(a, b string) int { return s.peerStates[a].due.Compare(s.peerStates[b].due) })
	for _, node := range due {
		d := s.peerStates[node]
		if now.Before(d.due) {
			return minTime(regular, d.due)
		}
		s.startComparison(node, d) // if too many are running, the end of one wakes the loop
	}
	return regular
}

// startComparison starts a comparison unless too many are running. Hosts whose last comparison failed have a separate, smaller limit.
func (s *scheduler) startComparison(node string, d *peerState) {
	running := 0
	for _, o := range s.peerStates {
		if o.comparing && (o.failures > 0) == (d.failures > 0) {
			running++
		}
	}
	if running < maxRetrying || running < maxComparing && d.failures == 0 {
		d.due, d.comparing = time.Time{}, true
		s.start(func() { s.compare(node) })
	}
}

func (s *scheduler) finishComparison(node string, result comparisonResult) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stateOf(node).recordResult(time.Now(), result)
}

// isFailing reports whether the last comparison with a host failed.
func (s *scheduler) isFailing(node string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.peerStates[node]
	return d != nil && d.failures > 0
}

// batchDelay returns the pause after each push to a neighbour.
func (s *scheduler) batchDelay() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return min(time.Duration(s.otherHosts)*batchDelayPerHost, maxBatchDelay)
}

func minTime(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func (r *Replication) compareOnce(node string) {
	ctx, cancel := context.WithTimeout(r.ctx, 2*callTimeout)
	defer cancel()
	r.awaitRoster(ctx)
	began := time.Now()
	differed, gained, err := r.compareWith(ctx, node)
	r.monitor.objects.recordComparison(node, began, gained, err)
	r.scheduler.finishComparison(node, comparisonResult{took: time.Since(began), differed: differed, gained: gained, err: err})
	switch {
	case err == nil:
		r.syncOnce.Do(func() { close(r.synced) })
	case r.ctx.Err() == nil:
		r.stats.failedCalls.Add(1)
		r.log.Debug("cannot compare with another host", "node", node, "error", err)
	}
	r.scheduler.wake()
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
	d.comparing, d.last = false, now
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
