package cluster

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/internal/sys/cpuwait"
)

// Longer timeouts do not save a large fleet whose agents get almost no CPU time: gossip, probes and repairs run at fixed rates, and can use
// all of it. So a starved agent also does less of each. Unlike the other signs of overload, starvation cannot be faked with gossip.

const (
	// patiencePerThread is the patience for each thread that waits for a processor.
	patiencePerThread = 10 * time.Second
	// starvedHintPause times that patience is the pause before a comparison with a host that is not a neighbour.
	starvedHintPause = 3
	// starvedExtension times that patience extends the initial sync, and postpones the checks of links.
	starvedExtension = 6
)

// waitingThreads is replaced by simulations.
var waitingThreads = cpuwait.Starvation

func starvedPatience() time.Duration {
	return min(time.Duration(waitingThreads()*float64(patiencePerThread)), maxPatience)
}

// starvation returns the patience that this agent's lack of CPU time calls for. It is 0 unless the fleet is busy: a smaller one causes
// so little work that waiting would only delay it.
func (o *overloadTracker) starvation() time.Duration {
	if o.hosts.Load() < cpuwait.BusyFleet {
		return 0
	}
	return starvedPatience()
}

func (o *overloadTracker) isStarved() bool { return o.starvation() > 0 }

// streamPatience is the patience for gossip over TCP. A host that has not joined cannot tell whether the fleet is large. If it gave up too
// early, a starved seed would only ever answer connections that are closed.
func (m *Membership) streamPatience() time.Duration {
	if m.hasJoined() {
		return m.overload.patience()
	}
	return max(m.overload.patience(), starvedPatience())
}

// gossipThrottle slows memberlist down while this agent is starved.
type gossipThrottle struct {
	m      *Membership
	usual  int                               // packets in a round of gossip
	config atomic.Pointer[memberlist.Config] // set once memberlist runs
}

// fanOut returns how many packets a round of gossip should have. Messages stay queued, and are also sent with probes.
func (t *gossipThrottle) fanOut() int {
	switch {
	case !t.m.overload.isStarved():
		return t.usual
	case t.m.joins.isMeetingFleet() && t.m.plainStarvation() > 0: // push/pulls carry the same news
		return 0
	}
	return 1
}

// adjustFanOut applies fanOut. Only memberlist's gossip loop reads the setting, so only that goroutine may call this, between two rounds.
func (t *gossipThrottle) adjustFanOut() {
	if c := t.config.Load(); c != nil {
		c.GossipNodes = t.fanOut()
	}
}

// pauseProbes delays the next probe. It is for callbacks from memberlist's probe loop.
func (t *gossipThrottle) pauseProbes() {
	if pause := t.m.plainStarvation() / 4; pause > 0 {
		t.m.overload.sleep(t.m.ctx, pause)
	}
}

// plainStarvation is starvation, but 0 on a door. A door accepts writes, so it must send them, and notice even a short gap in its contact.
func (m *Membership) plainStarvation() time.Duration {
	if starvation := m.overload.starvation(); starvation > 0 && !m.roster.IsDoor(m.config.Node) {
		return starvation
	}
	return 0
}

// contactPatience is the patience before a silence counts as a gap.
func (m *Membership) contactPatience() time.Duration {
	return max(m.overload.fleetPatience(), m.plainStarvation())
}
