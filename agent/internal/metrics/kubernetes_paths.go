package metrics

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/internal/fleetinfo"
)

// Kubernetes holds the data sources of the metrics that imitate Kubernetes' exporters. The returned objects are read-only.
type Kubernetes struct {
	Node       string                                     // this host's name
	Host       func() (hostinfo.Used, error)              // this host's resource usage
	Containers func(context.Context) ([]Container, error) // running on this host
	Interfaces func() []Interface                         // of the pods that run on this host
	Pods       func() []*corev1.Pod                       // of this host
	Storage    func(context.Context) Storage              // of this host's pods; nil leaves it out of the summary
	Evictions  func() uint64                              // of this host's pods, since the agent started
	Expiry     func() time.Duration                       // how long this host's certificate is valid
	DaemonSets func() []*appsv1.DaemonSet
	Jobs       func() []*batchv1.Job
	Waves      func() []Wave                      // of the updates in progress
	Reboots    func() map[string]fleetinfo.Reboot // by host
	Nodes      func() []*corev1.Node
	Namespaces func() []*corev1.Namespace
}

// collectMain sends the Kubernetes metrics of /metrics: the fleet's DaemonSets and Jobs, and this host with its pods.
func (k Kubernetes) collectMain(out sender, node *corev1.Node) {
	sets := k.DaemonSets()
	collect(out, sets, daemonSetFamilies...)
	collect(out, sets, blockedFamily, failureFamily, windowFamily)
	collect(out, k.Waves(), waveFamilies...)
	newFamilySet(rebootFamilies).send(out, k.Reboots())
	collectDaemonSetLabels(out, sets)
	collectJobs(out, k.Jobs())
	pods := k.Pods()
	collect(out, pods, podFamilies...)
	collect(out, pods, restartsFamily, unstableFamily)
	if node != nil {
		collect(out, []*corev1.Node{node}, nodeFamilies...)
		collect(out, stopsOf(node, sets), stopFamily)
	}
}

func (k Kubernetes) collectState(out sender) { collect(out, k.Pods(), podFamilies...) }

func (k Kubernetes) collectFleet(out sender) {
	sets := k.DaemonSets()
	collect(out, sets, daemonSetFamilies...)
	collectDaemonSetLabels(out, sets)
	collectJobs(out, k.Jobs())
	collect(out, k.Nodes(), nodeFamilies...)
	newFamilySet(rebootFamilies).send(out, k.Reboots())
	collect(out, k.Namespaces(), namespaceFamilies...)
}

var namespaceFamilies = []family[*corev1.Namespace]{{
	"kube_namespace_status_phase", "Whether a namespace is in the phase.", prometheus.GaugeValue,
	[]string{"namespace", "phase"},
	func(n *corev1.Namespace, put func(float64, ...string)) {
		for _, phase := range []corev1.NamespacePhase{corev1.NamespaceActive, corev1.NamespaceTerminating} {
			put(boolValue(n.Status.Phase == phase), n.Name, string(phase))
		}
	},
}}

// collectCadvisor omits containers that could not be measured; /metrics/resource reports the error.
func (k Kubernetes) collectCadvisor(out sender) {
	ctx, cancel := context.WithTimeout(context.Background(), measureTimeout)
	defer cancel()
	containers, _ := k.Containers(ctx)
	collect(out, containers, cadvisorFamilies...)
	collect(out, k.Interfaces(), interfaceFamilies...)
	newFamilySet(machineFamilies).send(out, hostinfo.ReadMachine())
}

func (k Kubernetes) collectResource(out sender) {
	ctx, cancel := context.WithTimeout(context.Background(), measureTimeout)
	defer cancel()
	self := kubeletStats{node: k.Node, evictions: k.Evictions(), expiry: k.Expiry()}
	for _, pod := range k.Pods() {
		if pod.Status.Phase == corev1.PodRunning {
			self.pods++
		}
	}
	containers, err := k.Containers(ctx)
	host, hostErr := k.Host()
	self.containers, self.host, self.failed = len(containers), host, err != nil || hostErr != nil
	collect(out, containers, resourceFamilies...)
	collect(out, byPod(containers), podUsageFamilies...)
	collect(out, []kubeletStats{self}, kubeletFamilies...)
}

// measureTimeout is less than the 10 seconds that Prometheus waits.
const measureTimeout = 5 * time.Second
