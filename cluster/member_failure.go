package cluster

import (
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// memberlist's dead messages are not trusted: anyone with the gossip key can send one about any host, and so does a host with a bad
// link, or one that is overloaded. So this host pings a member at its last address before marking it failed. While it answers it stays
// alive, and regular push/pulls with it make memberlist accept it again.

const (
	// deathPings is the number of pings, deathPingInterval apart, that must all be lost before a host is marked failed.
	deathPings        = 3
	deathPingInterval = 50 * time.Millisecond
	// maxStall is how long a CPU-starved agent may leave pings unanswered while its machine still accepts connections.
	maxStall = 3 * time.Second
	// localStallMargin is how much longer than planned the pings may take. Beyond it, this agent was stalled and may have unread acks.
	localStallMargin = 100 * time.Millisecond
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
}

// deathChecker pings hosts that memberlist considers dead.
type deathChecker struct {
	m              *Membership
	running        sync.WaitGroup // the checks that the loop has started
	recentFailures int            // hosts marked failed since the last syncMissedFailures; guarded by members.mu
}

// enqueue schedules a check of a host before it is marked failed. It returns false if the host is not in the fleet, or the event queue is
// full. The caller holds members.mu.
func (d *deathChecker) enqueue(node string, p *member, inFleet bool) bool {
	if !inFleet || !p.addr.IsValid() || d.m.announcer.leaving.Load() || d.m.ctx.Err() != nil {
		return false
	}
	select {
	case d.m.events <- deadReport{node: node, addr: p.addr}:
		p.checkingDeath = true
	default:
		d.m.stats.dropped.Add(1)
	}
	return p.checkingDeath
}

// confirmDeath pings a host until it has failed, left or moved, or memberlist considers it alive again.
func (d *deathChecker) confirmDeath(dead deadReport) {
	for lastAnswer, answers := time.Now(), 0; ; {
		answered, stalled := d.pingRepeatedly(dead)
		if d.m.ctx.Err() != nil || !d.m.members.isCheckingDeath(dead) {
			return
		}
		if answered {
			lastAnswer = time.Now()
			answers++
			d.refuteDeath(dead, answers)
		}
		if !answered && (!stalled || time.Since(lastAnswer) >= maxStall) || !d.m.roster.inFleet(dead.node) {
			d.markFailed(dead)
			return
		}
		select {
		case <-time.After(d.m.profile.newConfig().ProbeInterval):
		case <-d.m.ctx.Done():
		}
	}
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
		d.m.joins.pushPull(dead.addr)
	}
}

// pingRepeatedly pings a host deathPings times. Without an answer, stalled reports whether either agent may have been CPU-starved.
func (d *deathChecker) pingRepeatedly(dead deadReport) (answered, stalled bool) {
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
				return true, false
			}
			left--
		case <-late:
			d.running.Go(func() { accepted.Store(d.acceptsConnection(dead)) })
		}
	}
	planned := d.m.profile.newConfig().ProbeTimeout + (deathPings-1)*deathPingInterval
	return false, accepted.Load() || time.Since(begun) > planned+localStallMargin
}

// acceptsConnection reports whether a host's machine accepts a TCP message. The content is irrelevant: its agent need not read it.
func (d *deathChecker) acceptsConnection(dead deadReport) bool {
	own := encodeNotice(d.m.roster.noticesOf(d.m.config.Node)[sourceSelf])
	return d.m.list.SendReliable(memberlistNode(dead.node, dead.addr), append([]byte{kindNotices}, own...)) == nil
}

// markFailed marks a host failed unless it has become alive again.
func (d *deathChecker) markFailed(dead deadReport) {
	d.m.members.mu.Lock()
	defer d.m.members.mu.Unlock()
	if p := d.m.members.hosts[dead.node]; p != nil && p.checkingDeath {
		p.checkingDeath, p.alive, p.since = false, false, time.Now()
		d.m.notifyChanged()
		if d.recentFailures++; d.recentFailures == 2 {
			d.running.Go(d.syncMissedFailures)
		}
		wake(d.m.joins.hostFailed)
	}
}

// syncMissedFailures does a push/pull with two random live hosts (one may have failed too), to exchange failures that only one side knows.
// The delay is jittered so that the hosts of a fleet do not sync at once.
func (d *deathChecker) syncMissedFailures() {
	select {
	case <-time.After(missedFailuresDelay + rand.N(missedFailuresDelay/2)):
	case <-d.m.ctx.Done():
		return
	}
	d.m.members.mu.Lock()
	d.recentFailures = 0
	d.m.members.mu.Unlock()
	others := slices.Collect(maps.Values(d.m.members.aliveHosts())) // in random order
	for _, addr := range others[:min(len(others), 2)] {
		d.m.joins.pushPull(addr)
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
	select {
	case <-time.After(d.m.profile.newConfig().ProbeInterval): // normally memberlist has accepted it by then
	case <-d.m.ctx.Done():
	}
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
