package metrics

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/picketd/picket/cluster"
)

// gossipFamilies are the metrics of gossip: this host's own queues and refusals, and what memberlist measures (cluster.GossipStats).
var gossipFamilies = []fleetFamily{
	fleetGauge("picket_gossip_health_score", "Gossip health score of this host; 0 is healthy. Alert if it stays above 0: the host is overloaded, or "+
		"its network loses packets.", func(s *Fleet) int { return s.Membership.HealthScore }),
	fleetGauge("picket_gossip_overload_delay_seconds", "Time by which this host extends its timeouts for other hosts; 0 is healthy. Alert if it stays "+
		"above 0: this host, several other hosts or the network are overloaded.", func(s *Fleet) float64 { return s.Membership.PatienceSeconds }),
	{
		"picket_gossip_queued_broadcasts", "Broadcasts that are waiting to be sent, by queue: picket or memberlist (sampled every 30 seconds). Alert " +
			"if it stays in the thousands.", prometheus.GaugeValue,
		[]string{"of"},
		func(s *Fleet, put func(float64, ...string)) {
			put(float64(s.Membership.Queued), "picket")
			put(float64(s.Membership.Gossip.Queued), "memberlist")
		},
	},
	fleetCounter("picket_gossip_oversize_broadcasts_total", "Broadcasts that were rejected as too large for a packet. Alert if it is above 0: this is a bug.", func(s *Fleet) uint64 { return s.Membership.RefusedOversize }),
	fleetCounter("picket_gossip_dropped_broadcasts_total", "Broadcasts that were dropped because the queue was full. Alert if it increases.", func(s *Fleet) uint64 { return s.Membership.DroppedQueued }),
	fleetCounter("picket_gossip_messages_total", "Gossip messages received from other hosts.", func(s *Fleet) uint64 { return s.Membership.Received }),
	fleetCounter("picket_gossip_dropped_messages_total", "Received messages that were dropped because the queue was full. Alert if it increases: "+
		"this host is overloaded.", func(s *Fleet) uint64 { return s.Membership.DroppedReceived }),
	fleetCounter("picket_gossip_malformed_messages_total", "Received messages that could not be decoded. Alert if it increases.", func(s *Fleet) uint64 { return s.Membership.Malformed }),
	fleetCounter("picket_gossip_refused_traffic_total", "Rejected packets and streams: with another fleet's name or key, truncated, or malicious. "+
		"Alert if it increases: a host has an outdated key, or the sender is not in the fleet.", func(s *Fleet) uint64 { return s.Membership.RefusedTraffic }),
	{
		"picket_gossip_key_info", "Fingerprints of this host's gossip keys; always 1. The primary key encrypts. Alert if hosts have different keys " +
			"for longer than a rotation.", prometheus.GaugeValue,
		[]string{"fingerprint", "primary"},
		func(s *Fleet, put func(float64, ...string)) {
			for i, fingerprint := range s.Membership.KeyFingerprints {
				put(1, fingerprint, strconv.FormatBool(i == 0))
			}
		},
	},
	fleetGauge("picket_gossip_other_keys_members", "Reachable hosts whose gossip keys differed from this host's keys at the last comparison. Alert "+
		"if it stays above 0 for longer than a rotation.", func(s *Fleet) int { return s.countOtherKeys() }),
	fleetCounter("picket_gossip_key_errors_total", "Failures to load the gossip key file; the previous keys stay in use. Alert if it increases.", func(s *Fleet) uint64 { return s.Membership.KeyErrors }),
	fleetCounter("picket_gossip_stream_sent_bytes_total", "Bytes that memberlist sent over TCP, for state exchanges (push/pull) and long messages.", func(s *Fleet) uint64 { return s.Membership.Gossip.StreamBytesSent }),
	{
		"picket_gossip_streams_total", "TCP connections of memberlist, by side: opened (for a state exchange) or accepted.", prometheus.CounterValue,
		[]string{"side"},
		func(s *Fleet, put func(float64, ...string)) {
			put(float64(s.Membership.Gossip.StreamsOpened), "opened")
			put(float64(s.Membership.Gossip.StreamsAccepted), "accepted")
		},
	},
	{
		"picket_gossip_host_news_total", "Changes of a host's gossip state: alive, suspect or dead. Many suspect changes without dead changes " +
			"indicate packet loss.", prometheus.CounterValue,
		[]string{"word"},
		func(s *Fleet, put func(float64, ...string)) {
			put(float64(s.Membership.Gossip.SaidAlive), "alive")
			put(float64(s.Membership.Gossip.SaidSuspect), "suspect")
			put(float64(s.Membership.Gossip.SaidDead), "dead")
		},
	},
	fleetCounter("picket_gossip_degraded_probes_total", "Probes that were slowed down because of the health score.", func(s *Fleet) uint64 { return s.Membership.Gossip.DegradedProbes }),
	fleetCounter("picket_gossip_lonely_deaths_total", "Hosts that this host declared dead with too few confirmations from other hosts. Alert if it "+
		"increases: this host may be in a network partition.", func(s *Fleet) uint64 { return s.Membership.Gossip.LonelyDeaths }),
	fleetCounter("picket_gossip_unknown_figures_total", "Measurements from memberlist that picket does not recognize, which indicates a mismatch of "+
		"their versions.", func(s *Fleet) uint64 { return s.Membership.Gossip.Unknown }),
}

var gossipHistograms = []struct {
	name, help string
	labels     []string
	read       func(s *cluster.GossipStats, put func(d cluster.Distribution, labels ...string))
}{
	{
		"picket_gossip_packet_size_bytes", "Size of gossip UDP packets, including retransmissions. The sum is the total traffic.",
		[]string{"direction"},
		func(s *cluster.GossipStats, put func(cluster.Distribution, ...string)) {
			put(s.PacketsSent, "sent")
			put(s.PacketsReceived, "received")
		},
	},
	{
		"picket_gossip_probe_duration_seconds", "Time from a ping to its response or timeout. Alert if the 99th percentile approaches the timeout of " +
			"cluster.profile (0.3 seconds for lan).", nil,
		func(s *cluster.GossipStats, put func(cluster.Distribution, ...string)) { put(s.Probes) },
	},
	{
		"picket_gossip_round_duration_seconds", "Time taken to send one round of gossip.", nil,
		func(s *cluster.GossipStats, put func(cluster.Distribution, ...string)) { put(s.Rounds) },
	},
	{
		"picket_gossip_push_pull_duration_seconds", "Duration of a state exchange (push/pull) that this host started.", nil,
		func(s *cluster.GossipStats, put func(cluster.Distribution, ...string)) { put(s.PushPulls) },
	},
}

func (s sender) histogram(d *prometheus.Desc, v cluster.Distribution, labels ...string) {
	metric, err := prometheus.NewConstHistogram(d, v.Count, v.Sum, v.AtMost, labels...)
	if err != nil {
		metric = prometheus.NewInvalidMetric(d, err)
	}
	s <- metric
}
