package cluster

import (
	"time"

	"github.com/picketd/picket/internal/protocol/instant"
)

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

func (d *peerState) scheduleAt(at time.Time) { d.due = instant.Sooner(d.due, at) }

// reset forgets failures and schedules a comparison: the host has become a neighbour or has come back.
func (d *peerState) reset(now time.Time) {
	d.failures, d.idleRounds = 0, 0
	d.scheduleAt(instant.Max(now, d.last.Add(mismatchDelay)))
}

// recordMismatch records a host's differing digests. Repeated ones do not delay the comparison.
func (d *peerState) recordMismatch(digest [rootsLength]byte, now time.Time) {
	if d.hasMismatch() {
		d.mismatch.digest = digest
		return
	}
	d.mismatch = mismatch{digest: digest, checkAt: instant.Max(now.Add(mismatchDelay), d.last.Add(d.backoff()))}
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

type comparisonResult struct {
	slow     bool // see slowComparison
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
	case o.err != nil || (o.gained == 0 && o.slow):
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
