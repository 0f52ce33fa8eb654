package metrics

import (
	"context"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/hostinfo"
)

// Kubernetes is the source of what the exporters of a Kubernetes cluster tell. Its objects must not be changed.
type Kubernetes struct {
	Node       string                                     // this host's name
	Host       func() (hostinfo.Used, error)              // what this host uses
	Containers func(context.Context) ([]Container, error) // those that run on this host
	Interfaces func() []Interface                         // of the pods that run on this host
	Pods       func() []*corev1.Pod                       // of this host
	Evictions  func() uint64                              // of this host's pods, since the agent started
	Expiry     func() time.Duration                       // how long this host's certificate is valid
	DaemonSets func() []*appsv1.DaemonSet
	Waves      func() []Wave // of the updates that are in waves now
	Nodes      func() []*corev1.Node
	Namespaces func() []*corev1.Namespace
}

// addTo serves the paths that a scrape job for Kubernetes has: /metrics/state and /metrics/fleet are a kube-state-metrics, of this host's
// pods and of what belongs to no host; /metrics/cadvisor and /metrics/resource are a kubelet.
func (k Kubernetes) addTo(mux *http.ServeMux) {
	mux.Handle("GET /metrics/state", newMetricsHandler(newGatherer(k.state), scrapesInFlight))
	mux.Handle("GET /metrics/fleet", newMetricsHandler(newGatherer(k.fleet), 1)) // it grows with the fleet
	mux.Handle("GET /metrics/cadvisor", newMetricsHandler(newGatherer(k.cadvisor), scrapesInFlight))
	mux.Handle("GET /metrics/resource", newMetricsHandler(newGatherer(k.resource), scrapesInFlight))
}

// own sends what /metrics has of these: the DaemonSets of the fleet, and this host with its pods.
func (k Kubernetes) own(out sender, node *corev1.Node) {
	sets := k.DaemonSets()
	collect(out, sets, daemonSetFigures...)
	collect(out, sets, blockedFigure)
	collect(out, k.Waves(), waveFigures...)
	collectDaemonSetLabels(out, sets)
	pods := k.Pods()
	collect(out, pods, podFigures...)
	collect(out, pods, restartsFigure, unstableFigure)
	if node != nil {
		collect(out, []*corev1.Node{node}, nodeFigures...)
	}
}

func (k Kubernetes) state(out sender) { collect(out, k.Pods(), podFigures...) }

func (k Kubernetes) fleet(out sender) {
	sets := k.DaemonSets()
	collect(out, sets, daemonSetFigures...)
	collectDaemonSetLabels(out, sets)
	collect(out, k.Nodes(), nodeFigures...)
	collect(out, k.Namespaces(), namespaceFigures...)
}

var namespaceFigures = []figure[*corev1.Namespace]{{
	"kube_namespace_status_phase", "Whether a namespace is in the phase.", prometheus.GaugeValue,
	[]string{"namespace", "phase"},
	func(n *corev1.Namespace, put func(float64, ...string)) {
		for _, phase := range []corev1.NamespacePhase{corev1.NamespaceActive, corev1.NamespaceTerminating} {
			put(truth(n.Status.Phase == phase), n.Name, string(phase))
		}
	},
}}

// cadvisor leaves out what could not be measured; /metrics/resource has a metric for that.
func (k Kubernetes) cadvisor(out sender) {
	ctx, cancel := context.WithTimeout(context.Background(), measureTimeout)
	defer cancel()
	containers, _ := k.Containers(ctx)
	collect(out, containers, cadvisorFigures...)
	collect(out, k.Interfaces(), interfaceFigures...)
}

func (k Kubernetes) resource(out sender) {
	ctx, cancel := context.WithTimeout(context.Background(), measureTimeout)
	defer cancel()
	self := kubelet{node: k.Node, evictions: k.Evictions(), expiry: k.Expiry()}
	for _, pod := range k.Pods() {
		if pod.Status.Phase == corev1.PodRunning {
			self.pods++
		}
	}
	containers, err := k.Containers(ctx)
	host, hostErr := k.Host()
	self.containers, self.host, self.failed = len(containers), host, err != nil || hostErr != nil
	collect(out, containers, resourceFigures...)
	collect(out, []kubelet{self}, kubeletFigures...)
}

// measureTimeout is less than the 10 seconds that Prometheus waits.
const measureTimeout = 5 * time.Second
