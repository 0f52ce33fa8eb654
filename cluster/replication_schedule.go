package cluster

import (
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/sys/chans"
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
	treeNeighbours  int       // how many of them come first and are neighbours in the tree; the others are only on the ring
	pace            pace      // for the number of live hosts at that time
	neighboursEpoch uint64    // the Membership's epoch at that time
	neighboursUntil time.Time // they are not computed again before
	rosterVersion   uint64    // the roster's version at that time
	ownEntry        uint64    // this host's entry in the roster at that time
	nextNeighbour   int       // index of the next neighbour to compare with; used by the loop only

	changedAt   time.Time // last change of the neighbours
	size        fleetSize
	resizedAt   time.Time     // last change of size
	changePause time.Duration // see allowNewNeighbours

	digestsChanged bool // since they were last gossiped
	gossipedAt     time.Time
	hintedAt       time.Time // when a hint last caused a comparison
}

// resetFailures resets the backoff of hosts with a new roster entry, and of all hosts if this host has a new entry: the host may have been
// admitted, or have a new certificate. It drops the state of forgotten hosts. The caller holds mu.
func (s *scheduler) resetFailures() {
	own, _ := s.roster.Standing(s.config.Node)
	for node, d := range s.peerStates {
		is, listed := s.roster.Standing(node)
		if !listed && !d.comparing {
			delete(s.peerStates, node)
			continue
		}
		if d.failures > 0 && (is.Entry != d.entry || own.Entry != s.ownEntry) {
			d.reset(time.Now())
		}
		d.entry = is.Entry
	}
	s.ownEntry = own.Entry
}

// announceDigests gossips this host's digests after a change: at once, or at the end of the pause that follows the last time.
func (s *scheduler) announceDigests() {
	s.mu.Lock()
	scheduled := s.digestsChanged
	s.digestsChanged = true
	s.mu.Unlock()
	if !scheduled {
		s.wake()
	}
}

// gossipDue gossips the digests if that is due. It returns when to call it again, which is no later than regular.
func (s *scheduler) gossipDue(now, regular time.Time) time.Time {
	s.mu.Lock()
	changed, at := s.digestsChanged, s.gossipedAt.Add(s.pace.hints)
	due := changed && !now.Before(at)
	if due {
		s.digestsChanged, s.gossipedAt = false, now
	}
	s.mu.Unlock()
	if due {
		s.broadcastDigests()
	} else if changed {
		return instant.Min(regular, at)
	}
	return regular
}

// allowHint reports whether another host's digests may cause a comparison now. While changes spread, the digests of all hosts differ, and
// each comparison would need a new connection. Regular comparisons find what ignored hints have shown. The caller holds mu.
func (s *scheduler) allowHint(now time.Time) bool {
	overload := &s.config.Membership.overload
	if s.isUnsettled() || (s.pace.hints > 0 && now.Sub(s.hintedAt) < s.pace.hints+overload.patience()) {
		return false
	}
	if now.Sub(instant.Max(s.hintedAt, s.changedAt)) < starvedHintPause*overload.starvation() {
		return false
	}
	s.hintedAt = now
	return true
}

// compareOnHint is compareSoon for a host whose digests differed in a push/pull.
func (s *scheduler) compareOnHint(node string) {
	s.mu.Lock()
	allowed := s.allowHint(time.Now())
	s.mu.Unlock()
	if allowed {
		s.compareSoon(node)
	}
}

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
	d.scheduleAt(instant.Max(time.Now(), d.last.Add(d.backoff())))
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

func (s *scheduler) wake() { chans.Signal(s.signal) }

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
		case d.failures > 0 && s.config.Membership.overload.isStarved() && !slices.Contains(s.neighbourNames, node):
			d.due, d.failures = time.Time{}, 0 // each retry would need a handshake
		case d.mismatch.digest == digest:
			d.mismatch = mismatch{}
		case d.hasMismatch() && !now.Before(d.mismatch.checkAt):
			d.mismatch = mismatch{}
			if s.allowHint(now) {
				d.scheduleAt(now)
			}
		case d.hasMismatch():
			regular = instant.Min(regular, d.mismatch.checkAt)
		}
		if !d.due.IsZero() && !d.comparing {
			due = append(due, node)
		}
	}
	slices.SortFunc(due, func(a, b string) int { return s.peerStates[a].due.Compare(s.peerStates[b].due) })
	for _, node := range due {
		d := s.peerStates[node]
		if now.Before(d.due) {
			return instant.Min(regular, d.due)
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
	if running < maxRetrying || (running < maxComparing && d.failures == 0) {
		d.due, d.comparing = time.Time{}, true
		s.start(func() { s.compare(node) })
	}
}

func (s *scheduler) finishComparison(node string, result comparisonResult) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stateOf(node).recordResult(time.Now(), result)
}

func (s *scheduler) isFailing(node string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.peerStates[node]
	return d != nil && d.failures > 0
}

// paceFor returns the delays of the pushes to a host.
func (s *scheduler) paceFor(node string) pace {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, held := s.pace, time.Duration(0)
	if p.statuses > 0 {
		held = s.config.Membership.overload.pause() / 16
		p.statuses += s.config.Membership.overload.starvation() / 10
	}
	if slices.Contains(s.ringNeighbours(), node) {
		p.statuses *= ringSlowdown
		held *= ringSlowdown
	} else if node < s.config.Node {
		p.statuses /= parentSpeedup
	}
	p.push += held
	return p
}

func (s *scheduler) recordFailedCall(node, what string, err error) {
	s.stats.failedCalls.Add(1)
	s.log.Debug(what, "node", node, "error", err)
	if !s.roster.inFleet(node) {
		return
	}
	s.mu.Lock()
	d := s.stateOf(node)
	d.scheduleAt(time.Now().Add(max(d.backoff(), retryAfter)))
	s.mu.Unlock()
	s.wake()
}

// receiveBroadcast handles a broadcast of digests. It is only a hint: anyone with the gossip key may have sent it.
func (s *scheduler) receiveBroadcast(message []byte) {
	if len(message) <= 1+rootsLength || message[0] != kindDigest {
		s.stats.malformed.Add(1)
		return
	}
	digest, node := [rootsLength]byte(message[1:]), string(message[1+rootsLength:])
	if node == s.config.Node || !s.config.Membership.members.isAlive(node) || !s.roster.inFleet(node) || digest == s.sets.digest() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := time.Now(); now.Add(mismatchDelay).Sub(s.hintedAt) >= s.pace.hints {
		s.stateOf(node).recordMismatch(digest, now)
	}
}

// recordProgress records that a host has sent a new element.
func (s *scheduler) recordProgress(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if d := s.peerStates[node]; d != nil {
		d.idleRounds = 0
	}
}

// logRefused logs that a host sends invalid elements, as a warning at most once in warnEvery.
func (s *scheduler) logRefused(from string, m mergeResult) {
	level, now := slog.LevelDebug, time.Now()
	s.mu.Lock()
	if d := s.peerStates[from]; d != nil && now.Sub(d.lastWarning) > warnEvery {
		d.lastWarning, level = now, slog.LevelWarn
	}
	s.mu.Unlock()
	s.log.Log(s.ctx, level, "rejected invalid data from another host", "node", from, "elements", m.refused, "error", m.reasons)
}

// spendForgeries records wrong signatures from a host and returns how many more this host will check.
func (s *scheduler) spendForgeries(node string, forged int) int {
	if !s.roster.inFleet(node) {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stateOf(node).spendForgeries(time.Now(), forged)
}
