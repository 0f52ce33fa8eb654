package cluster

import (
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Snapshot is this host's view of the fleet. The caller owns it.
type Snapshot struct {
	Self      string
	Members   []Member   // all hosts in the roster and all that gossip, sorted by name
	Conflicts []Conflict // names that two processes use
}

// Member is a host as seen by this one.
type Member struct {
	Standing
	Listed bool // it is in the roster, and has a Standing
	// Alive follows memberlist, after a check; this host is always alive. A host that is not alive has failed or left: see State.
	Alive bool
	// Since is the last change of Alive, this agent's start, or the arrival of the notice with which a host that is not alive joins or
	// returns. It may be zero if this agent has never reached the host.
	Since time.Time
	// Heard is the time of the last contact, by gossip or reported through Membership.Heard.
	Heard       time.Time
	RTT         time.Duration // of the last ping; 0 means none
	Gossip      netip.AddrPort
	API         string
	Incarnation uint64   // of its agent
	Keys        []string // fingerprints of its gossip keys at the last push/pull
}

// Quiet reports whether there was no contact with the host for d. memberlist does not expose whether it suspects a host.
func (m Member) Quiet(now time.Time, d time.Duration) bool { return now.Sub(m.Heard) >= d }

// Missing reports whether the host should be alive and is not.
func (m Member) Missing() bool { return m.Listed && m.State == RosterMember && !m.Alive }

// Snapshot returns the current view of the fleet.
func (m *Membership) Snapshot() Snapshot {
	s := Snapshot{Self: m.config.Node, Conflicts: m.conflicts.proven()}
	standings := m.roster.All() // sorted
	s.Members = make([]Member, len(standings))
	for i, standing := range standings {
		s.Members[i] = Member{Standing: standing, Listed: true}
	}
	m.members.mu.Lock()
	defer m.members.mu.Unlock()
	for node, p := range m.members.hosts {
		i, listed := slices.BinarySearchFunc(standings, node, func(s Standing, node string) int { return strings.Compare(s.Node, node) })
		if !listed {
			i, s.Members = len(s.Members), append(s.Members, Member{Standing: Standing{Node: node}})
		}
		member := &s.Members[i]
		member.Alive, member.Since, member.Heard, member.RTT = p.alive, p.since, p.lastContact, p.rtt
		member.Gossip, member.API, member.Incarnation, member.Keys = p.addr, p.meta.api, p.meta.incarnation, slices.Clone(p.keys)
		if node == m.config.Node {
			member.Heard, member.Keys = time.Now(), m.keys.Fingerprints()
		}
	}
	if len(s.Members) > len(standings) {
		slices.SortFunc(s.Members, func(a, b Member) int { return strings.Compare(a.Node, b.Node) })
	}
	return s
}

// Stats holds counters since the start and a few gauges. The agent exports them as metrics.
type Stats struct {
	Alive, Listed, Missing int     // hosts; alert on Missing
	HealthScore            int     // memberlist's health score of this host; 0 is healthy
	PatienceSeconds        float64 // how much longer than usual this host waits for other hosts, because of overload
	Queued                 int     // broadcasts queued for a packet
	Incarnation            uint64
	KeyFingerprints        []string // the first one encrypts

	RefusedOversize, DroppedQueued uint64 // broadcasts
	Received, DroppedReceived      uint64 // messages from other hosts, and how many were dropped because the queue was full
	Malformed                      uint64 // messages that cannot be read
	RefusedTraffic                 uint64 // packets and streams with another label or key, truncated, or harmful
	RefusedAlive                   uint64 // alive messages that were invalid, of deleted hosts, or not confirmed by the host's own notice
	TurnedAway                     uint64 // hosts refused for a while because too many are not in the roster
	Conflicts                      uint64 // observations of two hosts with the same name
	JoinsTried, JoinsAnswered      uint64
	FailedPlaces                   uint64 // failed resolutions of seeds in cluster.join
	FailedCalls                    uint64
	FalseDeaths                    uint64 // hosts that memberlist considered dead and that answered
	Exchanges                      uint64 // push/pulls that found a different roster
	KeyErrors                      uint64
	Roster                         Refusals
	Gossip                         GossipStats
}

type counters struct {
	received, dropped, malformed, refusedAlive, conflicts   atomic.Uint64
	joinsTried, joinsAnswered, failedLookups, failedCalls   atomic.Uint64
	exchanges, keyErrors, stale, badNotices, unsignedNotice atomic.Uint64
	refusedTraffic, falseDeaths, refusedUnlisted            atomic.Uint64
}

func (c *counters) addRefusals(r Refusals) {
	c.stale.Add(r.Stale)
	c.badNotices.Add(r.Malformed)
	c.unsignedNotice.Add(r.Unsigned)
}

// Stats returns the current values.
func (m *Membership) Stats() Stats {
	c := &m.stats
	s := Stats{
		HealthScore: m.list.GetHealthScore(), PatienceSeconds: m.overload.patience().Seconds(), Queued: m.queues.NumQueued(), KeyFingerprints: m.keys.Fingerprints(),
		RefusedOversize: m.queues.Refused.Load(), DroppedQueued: m.queues.Dropped.Load(),
		Received: c.received.Load(), DroppedReceived: c.dropped.Load(), Malformed: c.malformed.Load(),
		RefusedTraffic: c.refusedTraffic.Load(), TurnedAway: c.refusedUnlisted.Load(),
		RefusedAlive: c.refusedAlive.Load(), Conflicts: c.conflicts.Load(),
		JoinsTried: c.joinsTried.Load(), JoinsAnswered: c.joinsAnswered.Load(),
		FailedPlaces: c.failedLookups.Load(), FailedCalls: c.failedCalls.Load(), FalseDeaths: c.falseDeaths.Load(),
		Exchanges: c.exchanges.Load(), KeyErrors: c.keyErrors.Load(),
		Roster: Refusals{Stale: c.stale.Load(), Malformed: c.badNotices.Load(), Unsigned: c.unsignedNotice.Load()},
		Gossip: m.meter.snapshot(),
	}
	for _, member := range m.Snapshot().Members {
		s.Alive += boolToInt(member.Alive)
		s.Listed += boolToInt(member.Listed && member.State == RosterMember)
		s.Missing += boolToInt(member.Missing())
	}
	m.incarnation.mu.Lock()
	defer m.incarnation.mu.Unlock()
	s.Incarnation = m.incarnation.current
	return s
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
