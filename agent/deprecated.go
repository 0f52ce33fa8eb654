package agent

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/cluster"
)

// MetricsSnapshot held the data for one scrape.
//
// Deprecated: nothing takes or returns it. It stays for programs that name it.
type MetricsSnapshot struct {
	DaemonSets     []*appsv1.DaemonSet
	Pods           []*corev1.Pod
	Node           *corev1.Node
	ContainerdUp   bool
	Images         int
	ImageBytes     int64
	ManifestErrors map[string]int
	Objects        map[string]int
	Events         map[string]uint64
	Certificates   map[string]time.Time
	Fleet          *FleetSnapshot
}

// FleetSnapshot was the part of a MetricsSnapshot about the fleet.
//
// Deprecated: nothing takes or returns it. It stays for programs that name it.
type FleetSnapshot struct {
	Hosts       cluster.Snapshot
	Membership  cluster.Stats
	Replication cluster.ReplicationStats
}
