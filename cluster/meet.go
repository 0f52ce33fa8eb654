package cluster

import (
	"net/netip"
	"strings"
	"time"
)

const (
	// stableRounds is how many exchanges in a row must bring nothing new until a host that has just joined knows the fleet.
	stableRounds = 4
	// initialSyncTimeout bounds that where hosts come and go all the time: an exchange has the state of the whole fleet.
	initialSyncTimeout = time.Minute
)

// runInitialSync exchanges states with hosts that are alive after this one has found the first of them. When a large fleet starts at once, gossip alone
// would take minutes to tell all of all.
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
		if version != roster || count > alive+alive/64 { // gossip suffices for a few that return
			roster, alive = version, max(alive, count)
			quiet, wait = 0, soon
		}
		if quiet == stableRounds {
			return
		}
		j.syncWithRandomPeer()
	}
}

// pingBusySeed pings a seed that was too busy for an exchange. memberlist fills both packets with gossip: the seed learns of this host, and this
// host of others at which it can join. Else the seed would have to send the state of the whole fleet to each host of it.
//
// A door waits for its seed: the others may all be new, and it must know the fleet's objects before it changes any.
func (j *rejoiner) pingBusySeed(seed netip.AddrPort) {
	if m := j.m; !m.hasJoined() && !m.roster.IsDoor(m.config.Node) {
		_, _ = m.list.Ping("", udpAddr(seed)) // a late answer does as well
	}
}

// failedAfterConnect reports whether an exchange has failed after the connection was made. memberlist keeps only the text of the cause.
func failedAfterConnect(err error) bool {
	return err != nil && !strings.Contains(err.Error(), "dial tcp")
}
