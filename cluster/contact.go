package cluster

import (
	"slices"
	"sync"
	"time"
)

// contactTracker tracks whether this host has heard others without a gap since it last caught up with one of them.
type contactTracker struct {
	mu       sync.Mutex
	limit    time.Duration // a longer silence is a gap
	last     time.Time     // when another host was last heard
	gaps     int
	upToDate bool // there was no gap since this host caught up
	isolated bool // somebody has waited for an attempt to catch up that failed, and there was no gap since
}

// isGap reports whether a silence is a gap. It compares the wall clock too: the monotonic one stands still while the machine sleeps.
func (c *contactTracker) isGap(now time.Time) bool {
	return max(now.Sub(c.last), now.Round(0).Sub(c.last.Round(0))) > c.limit
}

// recordContact records a sign of life of another host.
func (c *contactTracker) recordContact(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isGap(now) {
		c.gaps++
		c.upToDate, c.isolated = false, false
	}
	c.last = now
}

func (c *contactTracker) state(now time.Time) (complete, alone bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.upToDate && !c.isGap(now), c.isolated
}

// lastContact returns when another host was last heard.
func (c *contactTracker) lastContact() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

// gapCount returns the number of gaps that there will be when another host answers now.
func (c *contactTracker) gapCount(now time.Time) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isGap(now) {
		return c.gaps + 1
	}
	return c.gaps
}

// recordAttempt records the result of an attempt to catch up, and whether somebody has waited for it. It does not count if there was another gap
// meanwhile.
func (c *contactTracker) recordAttempt(now time.Time, gaps int, caughtUp, awaited bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.upToDate, c.isolated = caughtUp && c.gaps <= gaps && !c.isGap(now), !caughtUp && (awaited || c.isolated)
}

// hasOthers reports whether the fleet has other hosts, or this one looks for some.
func (m *Membership) hasOthers() bool {
	m.joins.mu.Lock()
	seeds := len(m.joins.seeds)
	m.joins.mu.Unlock()
	return seeds > 0 || slices.ContainsFunc(m.roster.All(), func(s Standing) bool { return s.Node != m.config.Node && s.State < RosterLeft })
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
