package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/stopped"
)

// hostStop is a stop on this host.
type hostStop struct {
	stopped.Stop
	node string
}

var stopFamily = family[hostStop]{
	"picket_daemon_stopped_timestamp_seconds", "When a user has stopped a DaemonSet on this host. The series exists until the daemon is started.",
	prometheus.GaugeValue,
	[]string{"namespace", "daemonset", "node", "user"},
	func(s hostStop, put func(float64, ...string)) {
		put(float64(s.Since.Unix()), s.Namespace, s.DaemonSet, s.node, s.User)
	},
}

// stopsOf omits the stops of DaemonSets that do not exist.
func stopsOf(node *corev1.Node, sets []*appsv1.DaemonSet) (list []hostStop) {
	for _, stop := range stopped.On(node) {
		if slices.ContainsFunc(sets, func(ds *appsv1.DaemonSet) bool { return ds.Namespace == stop.Namespace && ds.Name == stop.DaemonSet }) {
			list = append(list, hostStop{stop, node.Name})
		}
	}
	return list
}
