package cluster

import (
	"net/netip"
	"strings"
	"time"
)

const (
	// stableRounds is the number of consecutive push/pulls without new hosts or notices that end the initial sync.
	stableRounds = 4
	// initialSyncTimeout ends the initial sync under constant churn, because each push/pull carries the state of the whole fleet.
	initialSyncTimeout = time.Minute
)

// runInitialSync does push/pulls with live hosts after the first join. When a large fleet starts at once, gossip alone would take minutes
// to converge.
func (j *rejoiner) runInitialSync() {
	select {
	case <-j.m.ctx.Done():
		return
	case <-j.m.joined:
	}
	soon := j.m.profile.rejoinInterval / 8
	began, roster, alive, answered := time.Now(), uint64(0), 0, uint64(0)
	for quiet, wait := 0, soon; time.Since(began) < initialSyncTimeout && j.sleepJittered(wait); {
		version, count, answers := j.m.roster.Version(), j.m.members.aliveCount(), j.m.stats.joinsAnswered.Load()
		wait *= 2
		if answers > answered {
			quiet, answered = quiet+1, answers
		}
		if version != roster || count > alive+alive/64 { // gossip suffices for a few returning hosts
			roster, alive = version, max(alive, count)
			quiet, wait = 0, soon
		}
		if quiet == stableRounds {
			return
		}
		j.syncWithRandomPeer()
	}
}

// pingBusySeed pings a seed that was too busy for a push/pull. memberlist piggybacks gossip on ping and ack: the seed learns of this host,
// and this host of other hosts to join. Otherwise the seed would have to send the whole fleet's state to every host.
//
// A door waits for its seed: the other hosts may all be new, and a door must know the fleet's objects before it changes any.
func (j *rejoiner) pingBusySeed(seed netip.AddrPort) {
	if m := j.m; !m.hasJoined() && !m.roster.IsDoor(m.config.Node) {
		_, _ = m.list.Ping("", udpAddr(seed)) // a late ack works too
	}
}

// failedAfterConnect reports whether a push/pull failed after the dial. memberlist keeps only the text of the cause.
func failedAfterConnect(err error) bool {
	return err != nil && !strings.Contains(err.Error(), "dial tcp")
}
