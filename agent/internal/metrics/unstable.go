package metrics

import (
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/daemonset"
)

var unstableFigure = figure[*corev1.Pod]{
	"picket_pod_unstable", "Whether a pod of this host fails repeatedly.", prometheus.GaugeValue,
	[]string{"namespace", "pod"},
	func(pod *corev1.Pod, put func(float64, ...string)) {
		put(truth(daemonset.Instability(pod) != nil), pod.Namespace, pod.Name)
	},
}
