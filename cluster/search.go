package cluster

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// fastRejoinWindow is how long a failed host is searched for: most that come back at all do so soon. After that the rejoin loop finds it.
	fastRejoinWindow = time.Minute
	// fastRejoinInterval is the maximum time between two rounds of pings; the minimum is half of it.
	fastRejoinInterval = 200 * time.Millisecond
	// maxIndividualRejoins is how many failed hosts are called one by one. Each call exchanges the states of the whole fleet.
	maxIndividualRejoins = 8
)

// hostState is that a host failed at some time.
type hostState struct {
	node  string
	addr  netip.AddrPort
	since time.Time
}

// runFastRejoin pings hosts that have just failed. The rejoin loop would find them too, but seconds later: its rounds are rare, and a call that
// began during a cut is repeated only after a second or more.
func (j *rejoiner) runFastRejoin() {
	for {
		select {
		case <-j.m.ctx.Done():
			return
		case <-j.hostFailed:
		}
		called := map[hostState]bool{} // if they stay failed although they answer, they are left to the rejoin loop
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
				break // a cut has ended: the one that was called tells of the others
			}
		}
	}
}

// pingFailed pings this host's share of the failed hosts. It returns those that have answered and were called.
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

// rejoinIfReachable exchanges states with a failed host if it answers a ping. Each may consider the other dead. The first exchange tells them so,
// and the second that they are alive.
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
