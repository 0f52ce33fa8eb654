package metrics

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
)

// nodeFamilies cover this host in /metrics, and every host in /metrics/fleet.
var nodeFamilies = []family[*corev1.Node]{
	nodeFamily("kube_node_info", "Information about a host; always 1.", func(n *corev1.Node, put func(float64, ...string)) {
		info := n.Status.NodeInfo
		put(1, info.KernelVersion, info.OSImage, info.ContainerRuntimeVersion, info.KubeletVersion, n.Spec.ProviderID, n.Spec.PodCIDR, info.SystemUUID, nodes.InternalIP(n.Status.Addresses))
	}, "kernel_version", "os_image", "container_runtime_version", "kubelet_version", "provider_id", "pod_cidr", "system_uuid", "internal_ip"),
	nodeFamily("kube_node_status_condition", "Whether a condition of a host has the status. /metrics has no series for a host that is down: alert "+
		"on picket_cluster_members.", func(n *corev1.Node, put func(float64, ...string)) {
		for _, c := range n.Status.Conditions {
			putCondition(put, c.Status, string(c.Type))
		}
	}, "condition", "status"),
	nodeFamily("kube_node_spec_taint", "The taints of a host; always 1.", func(n *corev1.Node, put func(float64, ...string)) {
		for _, t := range n.Spec.Taints {
			put(1, t.Key, t.Value, string(t.Effect))
		}
	}, "key", "value", "effect"),
	nodeFamily("kube_node_spec_unschedulable", "Whether a host is cordoned.", func(n *corev1.Node, put func(float64, ...string)) { put(boolValue(n.Spec.Unschedulable)) }),
	nodeFamily("kube_node_role", "The roles of a host, by its labels; always 1.", func(n *corev1.Node, put func(float64, ...string)) {
		for key := range n.Labels {
			if role, ok := strings.CutPrefix(key, "node-role.kubernetes.io/"); ok {
				put(1, role)
			}
		}
	}, "role"),
	nodeFamily("kube_node_status_capacity", "Total resources of a host.", func(n *corev1.Node, put func(float64, ...string)) { putResources(put, n.Status.Capacity) }, "resource", "unit"),
	nodeFamily("kube_node_status_allocatable", "Resources of a host that are available to pods.", func(n *corev1.Node, put func(float64, ...string)) { putResources(put, n.Status.Allocatable) }, "resource", "unit"),
}

// nodeFamily returns a gauge with the label node, followed by labels.
func nodeFamily(name, help string, read func(*corev1.Node, func(float64, ...string)), labels ...string) family[*corev1.Node] {
	return family[*corev1.Node]{name, help, prometheus.GaugeValue, append([]string{"node"}, labels...), func(n *corev1.Node, put func(float64, ...string)) {
		read(n, func(value float64, labels ...string) { put(value, append([]string{n.Name}, labels...)...) })
	}}
}
