package cluster

import (
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// fastRejoinWindow is how long a failed host is pinged: most hosts that return do so soon. Then the rejoin loop takes over.
	fastRejoinWindow = time.Minute
	// fastRejoinInterval is the maximum time between two rounds of pings; the minimum is half of it.
	fastRejoinInterval = 200 * time.Millisecond
	// maxIndividualRejoins is how many failed hosts are rejoined one by one. Each rejoin exchanges the state of the whole fleet.
	maxIndividualRejoins = 8
)

// runFastRejoin pings hosts that have just failed. The rejoin loop would find them seconds later: its rounds are rare, and a dial that
// began during a partition is retried only after a second or more.
func (j *rejoiner) runFastRejoin() {
	recentlyFailed := func(p *member) bool { return !p.alive && p.addr.IsValid() && time.Since(p.since) < fastRejoinWindow }
	for {
		select {
		case <-j.m.ctx.Done():
			return
		case <-j.hostFailed:
		}
		called := map[hostState]bool{} // hosts that answer but stay failed are left to the rejoin loop
		for j.sleepJittered(fastRejoinInterval) {
			lost := slices.DeleteFunc(j.m.members.findHosts(recentlyFailed), func(f hostState) bool {
				return called[f] || !j.m.roster.inFleet(f.node)
			})
			if len(lost) == 0 {
				break
			}
			answered := j.pingFailed(lost)
			for _, f := range answered {
				called[f] = true
			}
			if len(answered) > 0 && len(lost) > maxIndividualRejoins {
				break // a partition has healed: the push/pull has reported the other hosts
			}
		}
	}
}

// pingFailed pings this host's quota of the failed hosts. It returns the hosts that were rejoined.
func (j *rejoiner) pingFailed(lost []hostState) (called []hostState) {
	rand.Shuffle(len(lost), func(i, j int) { lost[i], lost[j] = lost[j], lost[i] })
	lost = lost[:dialQuota(len(lost), j.m.members.aliveCount())]
	answered := make([]bool, len(lost))
	var pings sync.WaitGroup
	for i, f := range lost {
		pings.Go(func() { answered[i] = j.rejoinIfReachable(f) })
	}
	pings.Wait()
	for i, f := range lost {
		if answered[i] {
			called = append(called, f)
		}
	}
	return called
}

// rejoinIfReachable does two push/pulls with a failed host if it answers a ping. Each side may consider the other dead: the first push/pull
// makes both refute that, and the second delivers the refutations.
func (j *rejoiner) rejoinIfReachable(f hostState) (answered bool) {
	if _, err := j.m.Ping(f.node); err != nil {
		return false
	}
	for range 2 {
		j.m.stats.joinsTried.Add(1)
		if _, err := j.m.list.Join([]string{f.addr.String()}); err != nil {
			return false
		}
		j.m.stats.joinsAnswered.Add(1)
	}
	return true
}

const (
	// stableRounds is the number of consecutive push/pulls without new hosts or notices that end the initial sync.
	stableRounds = 4
	// hugeFleet is the number of hosts above which half as many rounds are enough: each carries more than 100 kB.
	hugeFleet = 1000
	// initialSyncTimeout ends the initial sync under constant churn, because each push/pull carries the state of the whole fleet.
	initialSyncTimeout = time.Minute
)

// runInitialSync does push/pulls with live hosts after the first join. When a large fleet starts at once, gossip alone would take minutes
// to converge.
func (j *rejoiner) runInitialSync() {
	defer j.synced.Store(true)
	select {
	case <-j.m.ctx.Done():
		return
	case <-j.m.joined:
	}
	soon := j.m.profile.rejoinInterval / 8
	began, roster, alive, answered := time.Now(), uint64(0), 0, uint64(0)
	for quiet, wait := 0, soon; time.Since(began) < initialSyncTimeout+starvedExtension*j.m.overload.starvation() && j.sleepJittered(wait); {
		version, count, answers := j.m.roster.Version(), j.m.members.aliveCount(), j.m.stats.joinsAnswered.Load()
		wait = min(2*wait, initialSyncTimeout/4)
		if answers > answered {
			quiet, answered = quiet+1, answers
		}
		if version != roster || count > alive+alive/64 { // gossip suffices for a few returning hosts
			roster, alive = version, max(alive, count)
			quiet, wait = 0, soon
		}
		if quiet == stableRounds || ((count > hugeFleet || j.m.overload.isStarved()) && quiet >= stableRounds/2) {
			return
		}
		if !j.isDialingLiveHost() && !j.m.backlog.isAwaited() { // otherwise the last exchange is not over
			j.syncWithRandomPeer()
		}
	}
}

// initialPace is a pause that suffices for a while, judged by a push/pull of the initial sync.
type initialPace struct {
	pause time.Duration
	until time.Time
}

// recordPace records the duration of a push/pull.
func (j *rejoiner) recordPace(took time.Duration, answered bool) {
	const pausePerExchange, minPause = 8, time.Second
	if !answered || j.synced.Load() {
		j.initialPace.Store(nil)
		return
	}
	j.initialPace.Store(&initialPace{pause: max(pausePerExchange*took, minPause), until: time.Now().Add(settleTime)})
}

// pause returns the pause that overload calls for before the next push/pull, and before the neighbours change. Signs of overload last for
// a minute, but a new fleet replicates nothing before its hosts have met. So a quick push/pull of the initial sync shortens the pause.
func (j *rejoiner) pause() time.Duration {
	pause := j.m.overload.pause()
	if p := j.initialPace.Load(); p != nil && time.Now().Before(p.until) {
		return min(pause, p.pause)
	}
	return pause
}

// isMeetingFleet reports whether this host is in the initial sync of a large fleet. The hosts that it learns of are then either known to
// the others, or start with it and do push/pulls too.
func (j *rejoiner) isMeetingFleet() bool { return !j.synced.Load() && j.m.overload.isLargeFleet() }

// isGathering reports whether the hosts of a starved fleet still disagree on its members, during the initial sync. Replication waits
// meanwhile: with a partial roster, each host would choose other neighbours, and most would choose the hosts with the lowest names.
func (j *rejoiner) isGathering() bool {
	return j.isMeetingFleet() && j.agreedRoster.Load() != j.m.roster.Version() && j.m.plainStarvation() > 0
}

func (j *rejoiner) isDialingLiveHost() bool {
	j.mu.Lock()
	dialing := slices.SortedFunc(maps.Keys(j.dialing), netip.AddrPort.Compare)
	j.mu.Unlock()
	return len(j.m.members.unusedAddresses(dialing)) < len(dialing)
}

// seedQuota limits the dials of a round. A new plain host uses one seed at a time while seeds accept its connections, because a whole fleet
// may be dialing them.
func (j *rejoiner) seedQuota() int {
	j.mu.Lock()
	dialing := len(j.dialing) > 0
	j.mu.Unlock()
	switch m := j.m; {
	case m.hasJoined() || len(j.addresses.known) > 0 || m.roster.IsDoor(m.config.Node):
	case dialing && m.guard.IsConnected(): // a stream that was never closed must not stop all dials
		return 0
	case j.seedBusy.Swap(false) || j.lastTried == nil:
		return 1
	}
	return joinsPerRound
}

// pingBusySeed pings a seed that was too busy for a push/pull. memberlist piggybacks gossip on ping and ack: the seed learns of this host,
// and this host of other hosts to join. Otherwise the seed would have to send the whole fleet's state to every host.
//
// A door waits for its seed: the other hosts may all be new, and a door must know the fleet's objects before it changes any.
func (j *rejoiner) pingBusySeed(seed netip.AddrPort) {
	if m := j.m; !m.hasJoined() && !m.roster.IsDoor(m.config.Node) {
		j.seedBusy.Store(true)
		_, _ = m.list.Ping("", net.UDPAddrFromAddrPort(seed)) // a late ack works too
	}
}

// failedAfterConnect reports whether a push/pull failed after the dial. memberlist keeps only the text of the cause.
func failedAfterConnect(err error) bool {
	return err != nil && !strings.Contains(err.Error(), "dial tcp")
}
