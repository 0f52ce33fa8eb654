package metrics

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// These metrics have the names and labels of kube-state-metrics, so that alerts and dashboards written for a Kubernetes cluster work
// here.

// fleetWide is the end of the help of metrics that every host reports for the whole fleet.
const fleetWide = " Fleet-wide: every host reports it in /metrics, so aggregate with max, not with sum."

// daemonSetFamilies are in /metrics of every host, and once for the fleet in /metrics/fleet.
var daemonSetFamilies = []family[*appsv1.DaemonSet]{
	daemonSetFamily("kube_daemonset_metadata_generation", "Sequence number of the desired state.", func(ds *appsv1.DaemonSet) int64 { return ds.Generation }),
	daemonSetFamily("kube_daemonset_status_observed_generation", "The generation that every host has acted on.", func(ds *appsv1.DaemonSet) int64 { return ds.Status.ObservedGeneration }),
	daemonSetFamily("kube_daemonset_status_desired_number_scheduled", "Hosts that should run the daemon pod.", func(ds *appsv1.DaemonSet) int32 { return ds.Status.DesiredNumberScheduled }),
	daemonSetFamily("kube_daemonset_status_current_number_scheduled", "Hosts that run at least one daemon pod and should.", func(ds *appsv1.DaemonSet) int32 { return ds.Status.CurrentNumberScheduled }),
	daemonSetFamily("kube_daemonset_status_number_misscheduled", "Hosts that run a daemon pod and should not.", func(ds *appsv1.DaemonSet) int32 { return ds.Status.NumberMisscheduled }),
	daemonSetFamily("kube_daemonset_status_number_ready", "Hosts whose daemon pod is ready.", func(ds *appsv1.DaemonSet) int32 { return ds.Status.NumberReady }),
	daemonSetFamily("kube_daemonset_status_number_available", "Hosts whose daemon pod is available.", func(ds *appsv1.DaemonSet) int32 { return ds.Status.NumberAvailable }),
	daemonSetFamily("kube_daemonset_status_number_unavailable", "Hosts that should run an available daemon pod and do not.", func(ds *appsv1.DaemonSet) int32 { return ds.Status.NumberUnavailable }),
	daemonSetFamily("kube_daemonset_status_updated_number_scheduled", "Hosts whose daemon pod has the current revision.", func(ds *appsv1.DaemonSet) int32 { return ds.Status.UpdatedNumberScheduled }),
	{
		"kube_daemonset_created", "Unix creation timestamp." + fleetWide, prometheus.GaugeValue, daemonSetLabels,
		func(ds *appsv1.DaemonSet, put func(float64, ...string)) {
			if !ds.CreationTimestamp.IsZero() {
				put(float64(ds.CreationTimestamp.Unix()), ds.Namespace, ds.Name)
			}
		},
	},
}

var daemonSetLabels = []string{"namespace", "daemonset"}

func daemonSetFamily[N int32 | int64](name, help string, value func(*appsv1.DaemonSet) N) family[*appsv1.DaemonSet] {
	return family[*appsv1.DaemonSet]{name, help + fleetWide, prometheus.GaugeValue, daemonSetLabels, func(ds *appsv1.DaemonSet, put func(float64, ...string)) {
		put(float64(value(ds)), ds.Namespace, ds.Name)
	}}
}

// putCondition puts a value for each status that a condition can have, which is the last label.
func putCondition(put func(float64, ...string), is corev1.ConditionStatus, labels ...string) {
	for _, status := range []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionFalse, corev1.ConditionUnknown} {
		put(boolValue(is == status), append(slices.Clone(labels), strings.ToLower(string(status)))...)
	}
}

// putResources puts a value for each resource. Its name and unit are the last labels.
func putResources(put func(float64, ...string), list corev1.ResourceList, labels ...string) {
	for name, quantity := range list {
		unit, value := unitOf(name, quantity)
		put(value, append(slices.Clone(labels), notInLabel.ReplaceAllString(string(name), "_"), unit)...)
	}
}

// unitOf returns kube-state-metrics' unit of a resource, and the quantity in it.
func unitOf(name corev1.ResourceName, q resource.Quantity) (unit string, value float64) {
	switch {
	case name == corev1.ResourceCPU:
		return "core", q.AsApproximateFloat64()
	case name == corev1.ResourceMemory, name == corev1.ResourceStorage, name == corev1.ResourceEphemeralStorage,
		strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix), strings.HasPrefix(string(name), corev1.ResourceAttachableVolumesPrefix):
		return "byte", q.AsApproximateFloat64()
	}
	return "integer", q.AsApproximateFloat64()
}

func collectDaemonSetLabels(out sender, all []*appsv1.DaemonSet) {
	for _, ds := range all {
		sendLabels(out, "kube_daemonset_labels", "The labels of a DaemonSet; always 1.", daemonSetLabels, &ds.ObjectMeta)
	}
}

// sendLabels sends the labels of an object, which become label names of the metric. identity names the labels for its namespace and name.
func sendLabels(out sender, metric, help string, identity []string, object *metav1.ObjectMeta) {
	names, values := slices.Clone(identity), []string{object.Namespace, object.Name}
	used := map[string]bool{}
	for _, key := range slices.Sorted(maps.Keys(object.Labels)) {
		name := metricLabel(key)
		for n, wanted := 1, name; used[name]; n++ {
			name = fmt.Sprint(wanted, "_conflict", n) // as kube-state-metrics does
		}
		used[name] = true
		names, values = append(names, name), append(values, object.Labels[key])
	}
	out.gauge(newDesc(metric, help+fleetWide, names...), 1, values...)
}

var (
	notInLabel = regexp.MustCompile(`[^a-zA-Z0-9_]`)
	wordStart  = regexp.MustCompile(`([a-z0-9])([A-Z])`)
)

// metricLabel returns kube-state-metrics' name for a Kubernetes label: "app.kubernetes.io/partOf" is label_app_kubernetes_io_part_of.
func metricLabel(key string) string {
	name := notInLabel.ReplaceAllString(key, "_")
	return "label_" + strings.ToLower(wordStart.ReplaceAllString(name, "${1}_${2}"))
}
