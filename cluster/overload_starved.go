package cluster

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/internal/cpuwait"
)

// Longer timeouts do not save a large fleet whose agents get almost no CPU time: gossip, probes and repairs run at fixed rates, and can use
// all of it. So a starved agent also does less of each. Unlike the other signs of overload, starvation cannot be faked with gossip.

const (
	// patiencePerThread is the patience for each thread that waits for a processor.
	patiencePerThread = 10 * time.Second
	// starvedHintPause times that patience is the pause before a comparison with a host that is not a neighbour.
	starvedHintPause = 3
	// starvedSyncExtension times that patience extends the initial sync.
	starvedSyncExtension = 6
)

// waitingThreads is replaced by simulations.
var waitingThreads = cpuwait.Starvation

func starvedPatience() time.Duration {
	return min(time.Duration(waitingThreads()*float64(patiencePerThread)), maxPatience)
}

// starvation returns the patience that this agent's lack of CPU time calls for. It is 0 in a small fleet, which causes little work.
func (o *overloadTracker) starvation() time.Duration {
	if !o.largeFleet.Load() {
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
	usual  *memberlist.Config
	config atomic.Pointer[memberlist.Config] // set once memberlist runs
}

// adjustFanOut sets the number of packets in a round of gossip. Messages stay queued, and are also sent with probes. memberlist reads the
// setting under the lock that it holds during NotifyAlive and NotifyLeave, so only these callbacks may call this. The next failure or
// push/pull thus ends the throttling.
func (t *gossipThrottle) adjustFanOut() {
	switch c := t.config.Load(); {
	case c == nil:
	case !t.m.overload.isStarved():
		c.GossipNodes = t.usual.GossipNodes
	case t.m.joins.isGathering(): // push/pulls carry the same news
		c.GossipNodes = 0
	default:
		c.GossipNodes = 1
	}
}

// pauseProbes delays the next probe, and lets it ask fewer hosts for help. Only callbacks from memberlist's probe loop may call this.
func (t *gossipThrottle) pauseProbes() {
	switch c := t.config.Load(); {
	case c == nil:
	case !t.m.overload.isStarved():
		c.IndirectChecks = t.usual.IndirectChecks
	default:
		c.IndirectChecks = 1
		t.m.overload.sleep(t.m.ctx, t.m.overload.starvation()/4)
	}
}
