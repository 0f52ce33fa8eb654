package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/picketd/picket/cluster"
)

// Fleet is the fleet as this host sees it, with the counters of its gossip and replication.
type Fleet struct {
	Hosts       cluster.Snapshot
	Membership  cluster.Stats
	Replication cluster.ReplicationStats
}

// memberStates are the possible states of a host; docs/metrics.md explains what to do about each.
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

func fleetGauge[N int | uint64](name, help string, read func(*Fleet) N) fleetFamily {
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
		"picket_cluster_members", "Hosts by state. Alert on failed (not heard, may be down) and on unlisted (heard, but nothing that a certificate signed) that last.",
		prometheus.GaugeValue,
		[]string{"state"},
		func(s *Fleet, put func(float64, ...string)) {
			n := s.countByState()
			for _, state := range memberStates {
				put(float64(n[state]), state)
			}
		},
	},
	fleetGauge("picket_cluster_roster_members", "Hosts that are in the fleet by the roster, heard or not. Alert when it differs between hosts for minutes.", func(s *Fleet) int { return s.Membership.Listed }),
	fleetGauge("picket_cluster_heard_members", "Hosts that are heard, this one included. Alert when it stays below picket_cluster_roster_members.", func(s *Fleet) int { return s.Membership.Alive }),
	fleetGauge("picket_cluster_name_conflicts", "Names that two hosts use at this time. Alert on any.", func(s *Fleet) int { return len(s.Hosts.Conflicts) }),
	fleetCounter("picket_cluster_name_conflict_signs_total", "Signs that two hosts use one name.", func(s *Fleet) uint64 { return s.Membership.Conflicts }),
	fleetGauge("picket_cluster_incarnation", "Life of this agent; it grows with every start.", func(s *Fleet) uint64 { return s.Membership.Incarnation }),
	fleetCounter("picket_cluster_join_attempts_total", "Calls to hosts that are not heard. It grows for ever while a host is missing.", func(s *Fleet) uint64 { return s.Membership.JoinsTried }),
	fleetCounter("picket_cluster_join_answers_total", "Calls to hosts that were not heard, and that answered.", func(s *Fleet) uint64 { return s.Membership.JoinsAnswered }),
	fleetCounter("picket_cluster_failed_lookups_total", "Entries of cluster.join that led to no address. Alert when it grows for long.", func(s *Fleet) uint64 { return s.Membership.FailedPlaces }),
	fleetCounter("picket_cluster_failed_calls_total", "Messages about the roster that could not be sent.", func(s *Fleet) uint64 { return s.Membership.FailedCalls }),
	fleetCounter("picket_cluster_false_alarms_total", "Hosts that gossip called dead and that answered when asked once more. When it grows the network loses packets, or a host is overloaded.", func(s *Fleet) uint64 { return s.Membership.FalseDeaths }),
	fleetCounter("picket_cluster_roster_exchanges_total", "Comparisons that found another host's roster different.", func(s *Fleet) uint64 { return s.Membership.Exchanges }),
	{
		"picket_cluster_refused_notices_total", "Words on hosts that were not taken. Alert on unsigned and malformed; stale is ordinary.", prometheus.CounterValue,
		[]string{"reason"},
		func(s *Fleet, put func(float64, ...string)) {
			put(float64(s.Membership.Roster.Stale), "stale")
			put(float64(s.Membership.Roster.Malformed), "malformed")
			put(float64(s.Membership.Roster.Unsigned), "unsigned")
		},
	},
	fleetCounter("picket_cluster_refused_hosts_total", "Times that a host was not let in: it was deleted, or said what no host says. Alert when it grows: it still runs there.", func(s *Fleet) uint64 { return s.Membership.RefusedAlive }),
	fleetCounter("picket_cluster_turned_away_hosts_total", "Times that a host was not heard at once because many that are heard are in no roster. Alert when it grows for long: a stranger has the gossip key.", func(s *Fleet) uint64 { return s.Membership.TurnedAway }),
}

var replicationFamilies = []fleetFamily{
	{
		"picket_replication_elements", "What is replicated, by set; objects that were deleted are counted. Alert when it differs between hosts for minutes.", prometheus.GaugeValue,
		[]string{"set"},
		func(s *Fleet, put func(float64, ...string)) {
			put(float64(s.Replication.Objects), "objects")
			put(float64(s.Replication.Statuses), "statuses")
		},
	},
	fleetGauge("picket_replication_behind_objects", "Objects of which another host has a newer version. Alert when it is not 0 for minutes: this host acts on old orders.", func(s *Fleet) int { return s.Replication.Behind }),
	fleetGauge("picket_replication_queued_elements", "What waits to be sent to neighbours. Alert when it stays high: a neighbour takes nothing.", func(s *Fleet) int { return s.Replication.Queued }),
	fleetCounter("picket_replication_rounds_total", "Comparisons with other hosts that began here. Alert when it does not grow in a fleet of several.", func(s *Fleet) uint64 { return s.Replication.Rounds }),
	fleetCounter("picket_replication_differing_rounds_total", "Comparisons that found a difference: news got lost on their way. Alert when most rounds do.", func(s *Fleet) uint64 { return s.Replication.Differing }),
	fleetCounter("picket_replication_sent_bytes_total", "Bytes of news and comparisons that began here, sent.", func(s *Fleet) uint64 { return s.Replication.BytesSent }),
	fleetCounter("picket_replication_received_bytes_total", "Bytes of the answers to news and comparisons that began here.", func(s *Fleet) uint64 { return s.Replication.BytesTaken }),
	fleetCounter("picket_replication_pushes_total", "Times that news were given to a neighbour.", func(s *Fleet) uint64 { return s.Replication.Pushes }),
	fleetCounter("picket_replication_failed_calls_total", "Calls to other hosts that failed. Alert when it grows while all hosts are heard: a port is closed, or a certificate is refused.", func(s *Fleet) uint64 { return s.Replication.FailedCalls }),
	fleetCounter("picket_replication_requests_total", "Requests of other hosts, refused ones included.", func(s *Fleet) uint64 { return s.Replication.Served }),
	{
		"picket_replication_refused_requests_total", "Requests of other hosts that were refused. Alert on rejected: a certificate or a message that is not to be taken.", prometheus.CounterValue,
		[]string{"reason"},
		func(s *Fleet, put func(float64, ...string)) {
			put(float64(s.Replication.Busy), "busy")
			put(float64(s.Replication.Rejected), "rejected")
		},
	},
	fleetCounter("picket_replication_taken_elements_total", "Objects and statuses of other hosts that were new here.", func(s *Fleet) uint64 { return s.Replication.Taken }),
	fleetCounter("picket_replication_refused_elements_total", "Objects and statuses of other hosts that were not to be taken. Alert when it grows for long: a few statuses come before the certificate that signed them.", func(s *Fleet) uint64 { return s.Replication.Refused }),
	fleetCounter("picket_replication_refused_objects_total", "Objects of other hosts that were not to be taken. Alert when it grows: who signed them may not.", func(s *Fleet) uint64 { return s.Replication.RefusedObjects }),
	fleetCounter("picket_replication_malformed_broadcasts_total", "Gossip about what is replicated that could not be read. Alert when it grows.", func(s *Fleet) uint64 { return s.Replication.Malformed }),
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
