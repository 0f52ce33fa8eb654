package cluster

import (
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
)

// memberlist's dead messages are not trusted: anyone with the gossip key can send one about any host, and so does a host with a bad
// link, or one that is overloaded. So this host pings a member at its last address before marking it failed. While it answers it stays
// alive, and regular push/pulls with it make memberlist accept it again. Under overload the host gets more time (overloadTracker).

const (
	// deathPings is the number of pings, deathPingInterval apart, that must all be lost before a host is marked failed.
	deathPings        = 3
	deathPingInterval = 50 * time.Millisecond
	// maxStall is how long a CPU-starved agent may leave pings unanswered while its machine still accepts connections.
	maxStall = 3 * time.Second
	// stalledPatience times the patience extends maxStall under overload, so that a host is pinged in at least two more rounds.
	stalledPatience = 3
	// maxDeathChecks bounds the hosts that are pinged at once. It allows about 20 verdicts per second in a large fleet.
	maxDeathChecks = 16
	// probesPerPushPull is the number of probe intervals between push/pulls with a host that answers but is dead in memberlist.
	probesPerPushPull = 10
	// missedFailuresDelay is the delay of the push/pulls that follow the failure of several hosts. memberlist retransmits a dead message
	// only a few times, partly piggybacked on pings to the failed hosts, so in a large fleet some hosts miss a few.
	missedFailuresDelay = 3 * time.Second
)

// deadReport is the event that memberlist considers a host dead.
type deadReport struct {
	node string
	addr netip.AddrPort
	// number distinguishes the reports about one host. A check ends when there is a later report.
	number uint64
}

// deathChecker pings hosts that memberlist considers dead.
type deathChecker struct {
	m              *Membership
	running        sync.WaitGroup // the checks that the loop has started
	slots          chan struct{}  // holds a value for each host that is being pinged
	recentFailures int            // hosts marked failed since the last syncMissedFailures; guarded by members.mu
}

// enqueue schedules a check of a host before it is marked failed. It returns false if the host is not in the fleet, or the event queue is
// full. The caller holds members.mu.
func (d *deathChecker) enqueue(node string, p *member, inFleet bool) bool {
	if !inFleet || !p.addr.IsValid() || d.m.announcer.leaving.Load() || d.m.ctx.Err() != nil {
		return false
	}
	p.deadReports++
	select {
	case d.m.events <- deadReport{node: node, addr: p.addr, number: p.deadReports}:
		p.checkingDeath = true
	default:
		d.m.stats.dropped.Add(1)
	}
	return p.checkingDeath
}

// confirmDeath pings a host until it has failed, left or moved, or memberlist considers it alive again.
func (d *deathChecker) confirmDeath(dead deadReport) {
	m := d.m
	for lastAnswer, answers, accepted := time.Now(), 0, false; ; {
		// In a large fleet the first rounds only ping, or a slow host would get a connection from every other host.
		final := time.Since(lastAnswer) >= d.minSilence()
		signs := d.checkHost(dead, final && !accepted)
		if !d.isOpen(dead) {
			return
		}
		if signs.answered || signs.accepted {
			m.overload.recordSlowHost(dead.node)
		}
		accepted = accepted || signs.accepted
		if signs.answered {
			lastAnswer, accepted = time.Now(), false
			answers++
			d.refuteDeath(dead, answers)
		}
		silent := final && !signs.answered && time.Since(lastAnswer) >= d.allowedSilence(accepted || signs.doubtful)
		if silent || !m.roster.inFleet(dead.node) {
			d.markFailed(dead)
			return
		}
		chans.Sleep(m.ctx, m.profile.newConfig().ProbeInterval)
	}
}

// signsOfLife is the result of one round of a check. Only an answer is authenticated, so the other signs only delay the verdict.
type signsOfLife struct {
	answered bool // an ack has arrived in time
	accepted bool // the host's machine has accepted a connection, so its agent may be CPU-starved
	doubtful bool // this agent was stalled and may have unread acks, or some packet has arrived from the host's address
}

// allowedSilence returns how long a host may leave pings unanswered.
func (d *deathChecker) allowedSilence(stalled bool) time.Duration {
	patience := d.m.overload.patience()
	if stalled {
		return d.minSilence() + maxStall + stalledPatience*patience
	}
	return patience / 2
}

func (d *deathChecker) minSilence() time.Duration {
	return paceOf(d.m.members.aliveCount() - 1).silence
}

// isOpen reports whether a report still needs a verdict.
func (d *deathChecker) isOpen(dead deadReport) bool {
	return d.m.ctx.Err() == nil && d.m.members.isCheckingDeath(dead)
}

// checkHost is pingRepeatedly. Under overload it first waits, because most hosts refute the report by gossip at no further cost. It also
// watches for packets from the host's address, because acks arrive after their timeout.
func (d *deathChecker) checkHost(dead deadReport, dial bool) signsOfLife {
	patience := d.m.overload.patience()
	if patience == 0 {
		return d.pingRepeatedly(dead, dial)
	}
	arrived, stop := d.m.guard.Expect(dead.addr)
	defer stop()
	d.m.overload.sleep(d.m.ctx, patience)
	signs := d.pingRepeatedly(dead, dial)
	if !signs.answered && d.isOpen(dead) {
		d.m.overload.sleep(d.m.ctx, patience/2)
	}
	signs.doubtful = signs.doubtful || chans.IsClosed(arrived)
	return signs
}

// refuteDeath makes memberlist accept a host that answers pings. After the first answer it waits for the host to refute by itself.
func (d *deathChecker) refuteDeath(dead deadReport, answers int) {
	switch answers {
	case 1:
		d.m.stats.falseDeaths.Add(1)
	case 2:
		d.m.log.Warn("gossip reports a host as dead, but the host responds: its network link is unreliable, or the reports are forged", "node", dead.node, "at", dead.addr)
	}
	// Repeat the push/pull: it may be lost, or another dead message may arrive.
	if answers%probesPerPushPull == 2 && dialQuota(1, d.m.members.aliveCount()) > 0 {
		d.m.joins.pacedPushPull(dead.addr)
	}
}

// pingRepeatedly pings a host deathPings times. With dial it also tries whether the host's machine accepts a connection.
func (d *deathChecker) pingRepeatedly(dead deadReport, dial bool) signsOfLife {
	d.slots <- struct{}{}
	defer func() { <-d.slots }()
	if !d.isOpen(dead) {
		return signsOfLife{}
	}
	begun := time.Now()
	answer := make(chan bool, deathPings)
	for i := range deathPings {
		d.running.Go(func() {
			time.Sleep(time.Duration(i) * deathPingInterval)
			_, err := d.m.Ping(dead.node)
			answer <- err == nil
		})
	}
	var accepted atomic.Bool
	late := time.After(deathPings * deathPingInterval)
	for left := deathPings; left > 0; {
		select {
		case ok := <-answer:
			if ok {
				return signsOfLife{answered: true}
			}
			left--
		case <-late:
			if dial {
				d.running.Go(func() { accepted.Store(checkStreams(d.m, dead.node) == nil) })
			}
		}
	}
	planned := d.m.profile.newConfig().ProbeTimeout + (deathPings-1)*deathPingInterval
	stalled := d.m.overload.recordDelay(time.Since(begun) - planned)
	if dial && !stalled && !accepted.Load() {
		chans.Sleep(d.m.ctx, d.minSilence()/8) // the dial may be late
	}
	return signsOfLife{accepted: accepted.Load(), doubtful: stalled}
}

// markFailed marks a host failed unless it has become alive again.
func (d *deathChecker) markFailed(dead deadReport) {
	d.m.members.mu.Lock()
	defer d.m.members.mu.Unlock()
	if p := d.m.members.hosts[dead.node]; p != nil && p.checkingDeath && p.deadReports == dead.number {
		p.checkingDeath, p.alive, p.since = false, false, time.Now()
		d.m.notifyChanged()
		d.recentFailures++
		if d.recentFailures == 2 {
			d.running.Go(d.syncMissedFailures)
		}
		chans.Signal(d.m.joins.hostFailed)
	}
}

// syncMissedFailures does a push/pull with two random live hosts (one may have failed too), to exchange failures that only one side knows.
// The delay is jittered so that the hosts of a fleet do not sync at once.
func (d *deathChecker) syncMissedFailures() {
	if !chans.Sleep(d.m.ctx, missedFailuresDelay+rand.N(missedFailuresDelay/2)) {
		return
	}
	d.m.members.mu.Lock()
	d.recentFailures = 0
	d.m.members.mu.Unlock()
	others := slices.Collect(maps.Values(d.m.members.aliveHosts())) // in random order
	for _, addr := range others[:min(len(others), 2)] {
		d.m.joins.pacedPushPull(addr)
	}
}

// failedHostAt returns the host that is not alive and whose own notice has the given address, or "".
func (d *deathChecker) failedHostAt(addr netip.AddrPort) string {
	d.m.members.mu.Lock()
	defer d.m.members.mu.Unlock()
	for node, p := range d.m.members.hosts {
		if p.addr == addr && !p.alive && d.m.roster.noticesOf(node)[sourceSelf].At == addr {
			return node
		}
	}
	return ""
}

// markAlive marks a host alive that answers although memberlist does not accept it. memberlist ignores a host that was declared dead with
// the highest possible incarnation, until it forgets the host.
func (d *deathChecker) markAlive(node string, addr netip.AddrPort) {
	chans.Sleep(d.m.ctx, d.m.profile.newConfig().ProbeInterval) // normally memberlist has accepted it by then
	if d.failedHostAt(addr) != node {
		return
	}
	if _, err := d.m.Ping(node); err != nil {
		return
	}
	inFleet := d.m.roster.inFleet(node)
	own := d.m.roster.noticesOf(node)[sourceSelf]
	d.m.members.mu.Lock()
	defer d.m.members.mu.Unlock()
	p := d.m.members.hosts[node]
	if p != nil && !p.alive && p.addr == addr && d.enqueue(node, p, inFleet) {
		p.alive, p.verified, p.since, p.meta.api = true, true, time.Now(), own.API
		d.m.notifyChanged()
	}
}
