package metrics

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
)

// TestKubeStateMetrics pins names and labels to kube-state-metrics': alerts and dashboards are written against them.
func TestKubeStateMetrics(t *testing.T) {
	expectSeries(t, newTestHost().metrics(t), "kube_", `kube_daemonset_created{daemonset="web",namespace="default"} 1.7e+09
kube_daemonset_labels{daemonset="web",label_a_b="1",label_a_b_conflict1="2",label_app_kubernetes_io_part_of="shop",namespace="default"} 1
kube_daemonset_metadata_generation{daemonset="web",namespace="default"} 4
kube_daemonset_status_current_number_scheduled{daemonset="web",namespace="default"} 8
kube_daemonset_status_desired_number_scheduled{daemonset="web",namespace="default"} 9
kube_daemonset_status_number_available{daemonset="web",namespace="default"} 5
kube_daemonset_status_number_misscheduled{daemonset="web",namespace="default"} 1
kube_daemonset_status_number_ready{daemonset="web",namespace="default"} 7
kube_daemonset_status_number_unavailable{daemonset="web",namespace="default"} 2
kube_daemonset_status_observed_generation{daemonset="web",namespace="default"} 3
kube_daemonset_status_updated_number_scheduled{daemonset="web",namespace="default"} 6
kube_node_info{container_runtime_version="containerd://1.6",internal_ip="10.0.0.1",kernel_version="6.1",kubelet_version="v1",node="host-01",os_image="Debian",pod_cidr="10.88.0.0/16",provider_id="",system_uuid="u"} 1
kube_node_spec_taint{effect="NoSchedule",key="dedicated",node="host-01",value="gpu"} 1
kube_node_spec_unschedulable{node="host-01"} 1
kube_node_status_condition{condition="Ready",node="host-01",status="true"} 0
kube_node_status_condition{condition="Ready",node="host-01",status="false"} 1
kube_node_status_condition{condition="Ready",node="host-01",status="unknown"} 0
kube_pod_container_status_ready{container="c",namespace="default",pod="web-abcde",uid="pod-uid"} 0
kube_pod_container_status_ready{container="d",namespace="default",pod="web-abcde",uid="pod-uid"} 0
kube_pod_container_status_restarts_total{container="c",namespace="default",pod="web-abcde",uid="pod-uid"} 3
kube_pod_container_status_restarts_total{container="d",namespace="default",pod="web-abcde",uid="pod-uid"} 0
kube_pod_container_status_running{container="c",namespace="default",pod="web-abcde",uid="pod-uid"} 0
kube_pod_container_status_running{container="d",namespace="default",pod="web-abcde",uid="pod-uid"} 1
kube_pod_container_status_waiting_reason{container="c",namespace="default",pod="web-abcde",reason="CrashLoopBackOff",uid="pod-uid"} 1
kube_pod_info{created_by_kind="DaemonSet",created_by_name="web",host_ip="10.0.0.1",host_network="true",namespace="default",node="host-01",pod="web-abcde",pod_ip="10.0.0.1",priority_class="",uid="pod-uid"} 1
kube_pod_owner{namespace="default",owner_is_controller="true",owner_kind="DaemonSet",owner_name="web",pod="web-abcde",uid="pod-uid"} 1
kube_pod_status_phase{namespace="default",phase="Pending",pod="web-abcde",uid="pod-uid"} 0
kube_pod_status_phase{namespace="default",phase="Succeeded",pod="web-abcde",uid="pod-uid"} 0
kube_pod_status_phase{namespace="default",phase="Failed",pod="web-abcde",uid="pod-uid"} 0
kube_pod_status_phase{namespace="default",phase="Unknown",pod="web-abcde",uid="pod-uid"} 0
kube_pod_status_phase{namespace="default",phase="Running",pod="web-abcde",uid="pod-uid"} 1
kube_pod_status_ready{condition="true",namespace="default",pod="web-abcde",uid="pod-uid"} 0
kube_pod_status_ready{condition="false",namespace="default",pod="web-abcde",uid="pod-uid"} 1
kube_pod_status_ready{condition="unknown",namespace="default",pod="web-abcde",uid="pod-uid"} 0
`)
}

func TestKubeMetricsOfWhatIsNotKnownYet(t *testing.T) {
	h := newTestHost()
	h.DaemonSets[0].CreationTimestamp = metav1.Time{}
	h.Pods[0].OwnerReferences = nil
	h.Pods[0].Status = corev1.PodStatus{}
	h.Node = nil
	text := h.metrics(t)
	for _, absent := range []string{"kube_daemonset_created", "kube_node_", "kube_pod_owner", "kube_pod_status_phase", "kube_pod_container_"} {
		expectSeries(t, text, absent, "")
	}
	expectSeries(t, text, "kube_pod_info", `kube_pod_info{created_by_kind="",created_by_name="",host_ip="",host_network="true",namespace="default",node="host-01",pod="web-abcde",pod_ip="",priority_class="",uid="pod-uid"} 1`+"\n")
}

// Prometheus drops a whole scrape if a line has a label name twice.
func TestLabelsOfOneName(t *testing.T) {
	h := newTestHost()
	h.DaemonSets[0].Labels = map[string]string{"a.b": "1", "a_b": "2", "a_b_conflict1": "3"}
	expectSeries(t, h.metrics(t), "kube_daemonset_labels", `kube_daemonset_labels{daemonset="web",label_a_b="1",label_a_b_conflict1="2",label_a_b_conflict1_conflict1="3",namespace="default"} 1`+"\n")
}

func TestMetricLabel(t *testing.T) {
	for key, want := range map[string]string{
		"app": "label_app", "app.kubernetes.io/name": "label_app_kubernetes_io_name", "k8s-app": "label_k8s_app",
		"podTemplate": "label_pod_template", "HTTP2Only": "label_http2_only",
	} {
		if got := metricLabel(key); got != want {
			t.Errorf("%s: got %s, want %s", key, got, want)
		}
	}
}

// BenchmarkFleet scrapes /metrics/fleet of 5,000 hosts.
func BenchmarkFleet(b *testing.B) {
	resources := corev1.ResourceList{}
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourcePods, corev1.ResourceEphemeralStorage} {
		resources[name] = resource.MustParse("2")
	}
	status := corev1.NodeStatus{Capacity: resources, Allocatable: resources}
	for _, kind := range []corev1.NodeConditionType{corev1.NodeReady, corev1.NodeDiskPressure, corev1.NodeMemoryPressure, corev1.NodePIDPressure} {
		status.Conditions = append(status.Conditions, corev1.NodeCondition{Type: kind, Status: corev1.ConditionFalse})
	}
	var hosts []*corev1.Node
	for i := range 5000 {
		hosts = append(hosts, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("host-", i)}, Status: status})
	}
	mux := newHealthMux(Content{Kubernetes: Kubernetes{
		Nodes:      func() []*corev1.Node { return hosts },
		DaemonSets: func() []*appsv1.DaemonSet { return nil },
		Jobs:       func() []*batchv1.Job { return nil },
		Namespaces: func() []*corev1.Namespace { return nil },
		Reboots:    new(nodes.Reboots).All,
	}})
	request := httptest.NewRequest(http.MethodGet, "/metrics/fleet", nil)
	request.Header.Set("Accept-Encoding", "gzip")
	for b.Loop() {
		mux.ServeHTTP(httptest.NewRecorder(), request)
	}
}
