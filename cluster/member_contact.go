package cluster

import (
	"sync"
	"time"
)

// missedProbes is how many probe intervals without contact make a gap.
const missedProbes = 4

// contactTracker detects gaps in this host's contact with other hosts, during which it may have missed changes. Gossip and calls feed it.
type contactTracker struct {
	mu       sync.Mutex
	limit    time.Duration // a longer silence is a gap, in a quiet fleet
	patience func() time.Duration
	last     time.Time // of the last contact
	gaps     int
	upToDate bool // there was no gap since this host caught up
	isolated bool // an attempt to catch up that a caller waited for has failed, and there was no gap since
}

// isGap reports whether the current silence is a gap. It also compares the wall clock, because the monotonic clock stops during suspend.
func (c *contactTracker) isGap(now time.Time) bool {
	return max(now.Sub(c.last), now.Round(0).Sub(c.last.Round(0))) > c.maxSilence()
}

// maxSilence is longer while the fleet is overloaded or a plain host is starved, because each gap causes several comparisons. Any other
// stall of this agent is a gap.
func (c *contactTracker) maxSilence() time.Duration { return c.limit + c.patience()/2 }

func (c *contactTracker) recordContact(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isGap(now) {
		c.gaps++
		c.upToDate, c.isolated = false, false
	}
	c.last = now
}

func (c *contactTracker) state(now time.Time) (upToDate, isolated bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.upToDate && !c.isGap(now), c.isolated
}

func (c *contactTracker) lastContact() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

// gapCount returns the number of gaps, including the current silence if it is a gap.
func (c *contactTracker) gapCount(now time.Time) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isGap(now) {
		return c.gaps + 1
	}
	return c.gaps
}

// recordAttempt records the result of an attempt to catch up that began at a gapCount of gaps. A success does not count after another gap.
func (c *contactTracker) recordAttempt(now time.Time, gaps int, caughtUp, awaited bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.upToDate, c.isolated = caughtUp && c.gaps <= gaps && !c.isGap(now), !caughtUp && (awaited || c.isolated)
}

// hasOthers reports whether the fleet has other hosts, or this host has seeds.
func (m *Membership) hasOthers() bool {
	m.joins.mu.Lock()
	seeds := len(m.joins.seeds)
	m.joins.mu.Unlock()
	return seeds > 0 || m.roster.hasOtherHosts(m.config.Node)
}

// addressableHosts returns the other hosts of the fleet whose address is known, alive or not.
func (m *Membership) addressableHosts() []string {
	var nodes []string
	for _, s := range m.roster.All() {
		if _, known := m.API(s.Node); known && s.Node != m.config.Node && s.State < RosterLeft {
			nodes = append(nodes, s.Node)
		}
	}
	return nodes
}
