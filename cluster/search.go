package cluster

import (
	"math/rand/v2"
	"net/netip"
	"slices"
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

// hostState is a host with its address and the time at which it last became alive or failed.
type hostState struct {
	node  string
	addr  netip.AddrPort
	since time.Time
}

// runFastRejoin pings hosts that have just failed. The rejoin loop would find them seconds later: its rounds are rare, and a dial that
// began during a partition is retried only after a second or more.
func (j *rejoiner) runFastRejoin() {
	for {
		select {
		case <-j.m.ctx.Done():
			return
		case <-j.hostFailed:
		}
		called := map[hostState]bool{} // hosts that answer but stay failed are left to the rejoin loop
		for j.sleepJittered(fastRejoinInterval) {
			lost := slices.DeleteFunc(j.m.members.failedWithin(fastRejoinWindow), func(f hostState) bool {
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
