package metrics

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/picketd/picket/cluster"
)

// Fleet is the fleet as this host sees it, with the counters of its gossip and replication.
type Fleet struct {
	Hosts       cluster.Snapshot
	Membership  cluster.Stats
	Replication cluster.ReplicationStats
	ClockOffset time.Duration
}

// memberStates are the possible states of a host.
var memberStates = []string{"alive", "failed", "reaped", "left", "deleted", "unlisted"}

// memberState returns a host's state, or "" for a host that is not alive and was never in the roster.
func memberState(m cluster.Member) string {
	switch {
	case m.Alive && !m.Listed:
		return "unlisted"
	case !m.Listed:
		return ""
	case m.State >= cluster.RosterLeft, m.State == cluster.RosterReaped && !m.Alive:
		return m.State.String()
	case m.Alive:
		return "alive"
	}
	return "failed"
}

func (s *Fleet) countByState() map[string]int {
	n := map[string]int{}
	for _, m := range s.Hosts.Members {
		n[memberState(m)]++
	}
	return n
}

// countOtherKeys counts the hosts whose gossip keys differed from this host's at the last comparison.
func (s *Fleet) countOtherKeys() (n int) {
	for _, m := range s.Hosts.Members {
		if m.Alive && len(m.Keys) > 0 && !slices.Equal(m.Keys, s.Membership.KeyFingerprints) {
			n++
		}
	}
	return n
}

type fleetFamily = family[*Fleet]

func fleetGauge[N int | uint64 | float64](name, help string, read func(*Fleet) N) fleetFamily {
	return fleetFamily{name: name, help: help, kind: prometheus.GaugeValue, read: func(s *Fleet, put func(float64, ...string)) { put(float64(read(s))) }}
}

func fleetCounter(name, help string, read func(*Fleet) uint64) fleetFamily {
	f := fleetGauge(name, help, read)
	f.kind = prometheus.CounterValue
	return f
}

// The help texts of these families, as of gossipFamilies and replicationFamilies, include when to alert.
var memberFamilies = []fleetFamily{
	{
		"picket_cluster_members", "Hosts by state: alive; failed (unreachable); reaped (unreachable for longer than cluster.reapAfter); left " +
			"(includes removed ephemeral hosts); deleted; unlisted (reachable, but without a signed entry in the member list). Alert if failed or " +
			"unlisted stays above 0.",
		prometheus.GaugeValue,
		[]string{"state"},
		func(s *Fleet, put func(float64, ...string)) {
			n := s.countByState()
			for _, state := range memberStates {
				put(float64(n[state]), state)
			}
		},
	},
	fleetGauge("picket_clock_offset_seconds", "How far this host's clock is ahead of the other hosts; 0 if they differ by 30 seconds or less.",
		func(s *Fleet) int { return int(s.ClockOffset / time.Second) }),
	fleetGauge("picket_cluster_roster_members", "Hosts in the member list, reachable or not. Alert if it differs between hosts for minutes.", func(s *Fleet) int { return s.Membership.Listed }),
	fleetGauge("picket_cluster_heard_members", "Reachable hosts, including this host. Alert if it stays below picket_cluster_roster_members.", func(s *Fleet) int { return s.Membership.Alive }),
	fleetGauge("picket_cluster_name_conflicts", "Names that two hosts currently use. Alert if it is above 0.", func(s *Fleet) int { return len(s.Hosts.Conflicts) }),
	fleetCounter("picket_cluster_name_conflict_signs_total", "Observations of two hosts with the same name.", func(s *Fleet) uint64 { return s.Membership.Conflicts }),
	fleetGauge("picket_cluster_incarnation", "Incarnation number of this agent, which increases with every start.", func(s *Fleet) uint64 { return s.Membership.Incarnation }),
	fleetCounter("picket_cluster_join_attempts_total", "Attempts to contact unreachable hosts. It increases for as long as a host is missing.", func(s *Fleet) uint64 { return s.Membership.JoinsTried }),
	fleetCounter("picket_cluster_join_answers_total", "Successful attempts to contact unreachable hosts.", func(s *Fleet) uint64 { return s.Membership.JoinsAnswered }),
	fleetCounter("picket_cluster_failed_lookups_total", "Failures to resolve an entry of cluster.join to an address. Alert if it keeps increasing.", func(s *Fleet) uint64 { return s.Membership.FailedPlaces }),
	fleetCounter("picket_cluster_failed_calls_total", "Messages about the member list that could not be sent.", func(s *Fleet) uint64 { return s.Membership.FailedCalls }),
	fleetCounter("picket_cluster_false_alarms_total", "Hosts that gossip declared dead, but that responded to one more probe. An increase indicates "+
		"packet loss or an overloaded host.", func(s *Fleet) uint64 { return s.Membership.FalseDeaths }),
	fleetCounter("picket_cluster_roster_exchanges_total", "Comparisons that found a different member list on another host.", func(s *Fleet) uint64 { return s.Membership.Exchanges }),
	{
		"picket_cluster_refused_notices_total", "Rejected updates of the member list, by reason. Alert on unsigned and malformed; stale is normal.", prometheus.CounterValue,
		[]string{"reason"},
		func(s *Fleet, put func(float64, ...string)) {
			put(float64(s.Membership.Roster.Stale), "stale")
			put(float64(s.Membership.Roster.Malformed), "malformed")
			put(float64(s.Membership.Roster.Unsigned), "unsigned")
		},
	},
	fleetCounter("picket_cluster_refused_hosts_total", "Rejected announcements from hosts that were removed or sent invalid data. Alert if it "+
		"increases: picketd still runs on such a host.", func(s *Fleet) uint64 { return s.Membership.RefusedAlive }),
	fleetCounter("picket_cluster_turned_away_hosts_total", "Times that a host was temporarily rejected because too many reachable hosts are not in "+
		"the member list. Alert if it keeps increasing: an unknown host has the gossip key.", func(s *Fleet) uint64 { return s.Membership.TurnedAway }),
}

var replicationFamilies = []fleetFamily{
	{
		"picket_replication_elements", "Replicated elements by set: objects (including deleted objects) and statuses. Alert if it differs between " +
			"hosts for minutes.", prometheus.GaugeValue,
		[]string{"set"},
		func(s *Fleet, put func(float64, ...string)) {
			put(float64(s.Replication.Objects), "objects")
			put(float64(s.Replication.Statuses), "statuses")
		},
	},
	fleetGauge("picket_replication_behind_objects", "Objects of which another host has a newer version. Alert if it stays above 0 for minutes: this "+
		"host uses outdated objects.", func(s *Fleet) int { return s.Replication.Behind }),
	fleetGauge("picket_replication_queued_elements", "Elements that are waiting to be sent to peers. Alert if it stays high: a peer is not accepting them.", func(s *Fleet) int { return s.Replication.Queued }),
	fleetCounter("picket_replication_rounds_total", "Comparisons with other hosts that this host started. Alert if it does not increase in a fleet "+
		"of several hosts.", func(s *Fleet) uint64 { return s.Replication.Rounds }),
	fleetCounter("picket_replication_differing_rounds_total", "Comparisons that found a difference, which means that an update was lost in transit. "+
		"Alert if most comparisons do.", func(s *Fleet) uint64 { return s.Replication.Differing }),
	fleetCounter("picket_replication_sent_bytes_total", "Bytes sent in updates and comparisons that this host started.", func(s *Fleet) uint64 { return s.Replication.BytesSent }),
	fleetCounter("picket_replication_received_bytes_total", "Bytes received in response to updates and comparisons that this host started.", func(s *Fleet) uint64 { return s.Replication.BytesTaken }),
	fleetCounter("picket_replication_pushes_total", "Updates pushed to a peer.", func(s *Fleet) uint64 { return s.Replication.Pushes }),
	fleetCounter("picket_replication_failed_calls_total", "Failed requests to other hosts. Alert if it increases while all hosts are reachable: a "+
		"port is blocked, or a certificate is rejected.", func(s *Fleet) uint64 { return s.Replication.FailedCalls }),
	fleetCounter("picket_replication_requests_total", "Requests from other hosts, including rejected requests.", func(s *Fleet) uint64 { return s.Replication.Served }),
	{
		"picket_replication_refused_requests_total", "Requests from other hosts that were not served, by reason: busy (too many at a time) or " +
			"rejected (invalid certificate or message). Alert on rejected.", prometheus.CounterValue,
		[]string{"reason"},
		func(s *Fleet, put func(float64, ...string)) {
			put(float64(s.Replication.Busy), "busy")
			put(float64(s.Replication.Rejected), "rejected")
		},
	},
	fleetCounter("picket_replication_taken_elements_total", "New objects and statuses received from other hosts.", func(s *Fleet) uint64 { return s.Replication.Taken }),
	fleetCounter("picket_replication_refused_elements_total", "Objects and statuses from other hosts that were rejected. A few are normal when a "+
		"host gets a new certificate. Alert if it keeps increasing.", func(s *Fleet) uint64 { return s.Replication.Refused }),
	fleetCounter("picket_replication_refused_objects_total", "Objects from other hosts that were rejected. Alert if it increases: their signer is "+
		"not allowed to write them.", func(s *Fleet) uint64 { return s.Replication.RefusedObjects }),
	fleetCounter("picket_replication_malformed_broadcasts_total", "Replication broadcasts that could not be decoded. Alert if it increases.", func(s *Fleet) uint64 { return s.Replication.Malformed }),
}

// fleetDescs holds the descriptors of the fleet's metrics.
type fleetDescs struct {
	families   familySet[*Fleet]
	histograms []*prometheus.Desc // in the order of gossipHistograms
}

func newFleetDescs() fleetDescs {
	d := fleetDescs{families: newFamilySet(memberFamilies, gossipFamilies, replicationFamilies)}
	for _, g := range gossipHistograms {
		d.histograms = append(d.histograms, newDesc(g.name, g.help, g.labels...))
	}
	return d
}

func (d *fleetDescs) describe(out chan<- *prometheus.Desc) {
	d.families.describe(out)
	for _, desc := range d.histograms {
		out <- desc
	}
}

// send sends nothing before the host has joined.
func (d *fleetDescs) send(send sender, s *Fleet) {
	if s == nil {
		return
	}
	d.families.send(send, s)
	for i, g := range gossipHistograms {
		g.read(&s.Membership.Gossip, func(v cluster.Distribution, labels ...string) { send.histogram(d.histograms[i], v, labels...) })
	}
}
