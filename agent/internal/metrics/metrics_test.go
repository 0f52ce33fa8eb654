package metrics

import (
	"errors"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"github.com/prometheus/common/expfmt"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/stopped"
	"github.com/picketd/picket/runtime"
)

// testHost is what a host serves.
type testHost struct {
	Snapshot
	DaemonSets []*appsv1.DaemonSet
	Jobs       []*batchv1.Job
	Waves      []Wave
	Reboots    map[string]fleetinfo.Reboot
	Node       *corev1.Node // nil while it is not known
}

// newTestHost has one of everything except Jobs.
func newTestHost() testHost {
	ds := &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: "web", Generation: 4, CreationTimestamp: metav1.Unix(1700000000, 0),
			Labels: map[string]string{"app.kubernetes.io/partOf": "shop", "a-b": "1", "a.b": "2"},
		},
		Status: appsv1.DaemonSetStatus{
			ObservedGeneration: 3, DesiredNumberScheduled: 9, CurrentNumberScheduled: 8, NumberReady: 7, UpdatedNumberScheduled: 6,
			NumberAvailable: 5, NumberUnavailable: 2, NumberMisscheduled: 1,
			Conditions: []appsv1.DaemonSetCondition{{Type: "RolloutBlocked", Status: corev1.ConditionTrue, Reason: "HostLost"}},
		},
	}
	owner := metav1.OwnerReference{Kind: "DaemonSet", Name: "web", UID: "ds-uid", Controller: new(true)}
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web-abcde", UID: "pod-uid", OwnerReferences: []metav1.OwnerReference{owner}},
		Spec:       corev1.PodSpec{NodeName: "host-01", HostNetwork: true},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, HostIP: "10.0.0.1", PodIP: "10.0.0.1",
			Conditions:            []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse}},
			InitContainerStatuses: []corev1.ContainerStatus{{Name: "side", RestartCount: 1}},
			ContainerStatuses: []corev1.ContainerStatus{
				{Name: "c", RestartCount: 3, State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}},
				{Name: "d", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}},
			},
		},
	}
	wave := Wave{Namespace: "default", DaemonSet: "web", Position: daemonset.Position{
		Wave: 2, State: reasons.Soaking, Until: time.Unix(1700000600, 0), WaitsFor: []string{"a", "b", "c", "d", "e", "f"},
	}}
	h := testHost{DaemonSets: []*appsv1.DaemonSet{ds}, Waves: []Wave{wave}, Node: testNode(), Snapshot: Snapshot{
		Pods: []*corev1.Pod{pod}, ContainerdUp: true, Images: 2, ImageBytes: 4096,
		ManifestErrors: map[string]int{"web.yaml": 0, "bad.yaml": 2}, Objects: map[string]int{"DaemonSet": 1, "Secret": 3},
		Events: map[string]uint64{"SuccessfulCreate": 5}, Certificates: map[string]time.Time{"host": time.Unix(1800000000, 0), "authority": time.Unix(1900000000, 0)},
	}}
	h.Node.Annotations = map[string]string{stopped.Annotation: stopped.List{{Namespace: "default", DaemonSet: "web", User: "ana", Since: time.Unix(1700000300, 0)}}.Encode()}
	h.Reboots = map[string]fleetinfo.Reboot{"host-02": {Job: "default/kernel"}, "host-03": {Job: "default/kernel", Overdue: true}}
	h.ImagesReceived = []runtime.ReceivedImage{{Name: "app:1", FromHosts: 5, FromRegistries: 1}, {Name: "web", FromHosts: 7}, {Name: "web", FromRegistries: 8}}
	h.ImageTraffic.FromHosts, h.ImageTraffic.FromRegistries, h.ImageTraffic.ToHosts = 3000, 1000, 6000
	return h
}

func testNode() *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "host-01"},
		Spec:       corev1.NodeSpec{Unschedulable: true, PodCIDR: "10.88.0.0/16", Taints: []corev1.Taint{{Key: "dedicated", Value: "gpu", Effect: corev1.TaintEffectNoSchedule}}},
		Status: corev1.NodeStatus{
			Addresses:  []corev1.NodeAddress{{Type: corev1.NodeHostName, Address: "h"}, {Type: corev1.NodeInternalIP, Address: "10.0.0.1"}, {Type: corev1.NodeInternalIP, Address: "fd00::1"}},
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionFalse}},
			NodeInfo:   corev1.NodeSystemInfo{KernelVersion: "6.1", OSImage: "Debian", ContainerRuntimeVersion: "containerd://1.6", KubeletVersion: "v1", SystemUUID: "u"},
		},
	}
}

func (h testHost) content() (Content, *Metrics) {
	reg := prometheus.NewRegistry()
	m := New(reg, "v1.2.3", func() Snapshot { return h.Snapshot })
	k := Kubernetes{
		Node: "host-01", Pods: func() []*corev1.Pod { return h.Pods }, DaemonSets: func() []*appsv1.DaemonSet { return h.DaemonSets },
		Waves: func() []Wave { return h.Waves }, Reboots: func() map[string]fleetinfo.Reboot { return h.Reboots },
		Jobs: func() []*batchv1.Job { return h.Jobs },
	}
	return Content{Metrics: reg, Kubernetes: k, Node: func(string) *corev1.Node { return h.Node }}, m
}

// metrics is what /metrics answers.
func (h testHost) metrics(t *testing.T) string {
	t.Helper()
	c, _ := h.content()
	return pageOf(t, c)
}

func pageOf(t *testing.T, c Content) string {
	t.Helper()
	text, err := gatherText(c)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// gatherText returns the metrics that could be gathered, also after an error.
func gatherText(c Content) (string, error) {
	var text strings.Builder
	families, err := c.gatherer().Gather()
	for _, f := range families {
		if _, err := expfmt.MetricFamilyToText(&text, f); err != nil {
			return "", err
		}
	}
	return text.String(), err
}

// expectSeries compares the lines that begin with prefix, in any order.
func expectSeries(t *testing.T, text, prefix, want string) {
	t.Helper()
	var got []string
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "#") && strings.HasPrefix(line, prefix) {
			got = append(got, line)
		}
	}
	sorted := slices.Sorted(strings.Lines(want))
	slices.Sort(got)
	if !slices.Equal(got, sorted) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, ""), strings.Join(sorted, ""))
	}
}

func TestMetricsOfTheAgent(t *testing.T) {
	c, m := newTestHost().content()
	m.ObservePlan(300 * time.Microsecond)
	m.ObserveReload(errors.New("unknown key"))
	m.ObservePodRequest(api.PodRequest{Kubelet: true, Result: api.PodRefused})
	m.ObserveImageGC(runtime.ImageCollection{Freed: 4096, Removed: []string{"a:1", "b:1"}})
	expectSeries(t, strings.ReplaceAll(pageOf(t, c), goruntime.Version(), "GO"), "picket_", `picket_audit_missing_lines_total 0
picket_build_info{goversion="GO",version="v1.2.3"} 1
picket_certificate_expiry_timestamp_seconds{certificate="authority"} 1.9e+09
picket_certificate_expiry_timestamp_seconds{certificate="host"} 1.8e+09
picket_config_last_reload_successful 0
picket_config_reload_errors_total 1
picket_container_restarts_total{container="c",daemonset="web",namespace="default",pod="web-abcde"} 3
picket_container_restarts_total{container="d",daemonset="web",namespace="default",pod="web-abcde"} 0
picket_container_restarts_total{container="side",daemonset="web",namespace="default",pod="web-abcde"} 1
picket_containerd_up 1
picket_daemon_stopped_timestamp_seconds{daemonset="web",namespace="default",node="host-01",user="ana"} 1.7000003e+09
picket_events_total{reason="SuccessfulCreate"} 5
picket_host_reboot_overdue{node="host-03"} 1
picket_host_rebooting{node="host-02"} 1
picket_image_bytes 4096
picket_image_gc_freed_bytes_total 4096
picket_image_gc_removed_images_total 2
picket_image_received_bytes_total{source="hosts"} 3000
picket_image_received_bytes_total{source="registries"} 1000
picket_image_sent_bytes_total 6000
picket_image_source_bytes{image="app:1",source="hosts"} 5
picket_image_source_bytes{image="app:1",source="registries"} 1
picket_image_source_bytes{image="web",source="hosts"} 7
picket_image_source_bytes{image="web",source="registries"} 8
picket_images 2
picket_manifest_errors{file="bad.yaml"} 2
picket_manifest_errors{file="web.yaml"} 0
picket_objects{kind="DaemonSet"} 1
picket_objects{kind="Secret"} 3
picket_plan_duration_seconds_bucket{le="0.0001"} 0
picket_plan_duration_seconds_bucket{le="0.0004"} 1
picket_plan_duration_seconds_bucket{le="0.0016"} 1
picket_plan_duration_seconds_bucket{le="0.0064"} 1
picket_plan_duration_seconds_bucket{le="0.0256"} 1
picket_plan_duration_seconds_bucket{le="0.1024"} 1
picket_plan_duration_seconds_bucket{le="0.4096"} 1
picket_plan_duration_seconds_bucket{le="1.6384"} 1
picket_plan_duration_seconds_bucket{le="+Inf"} 1
picket_plan_duration_seconds_sum 0.0003
picket_plan_duration_seconds_count 1
picket_pod_requests_total{result="refused",server="api"} 0
picket_pod_requests_total{result="refused",server="kubelet"} 1
picket_pod_requests_total{result="served",server="api"} 0
picket_pod_requests_total{result="served",server="kubelet"} 0
picket_pod_requests_total{result="throttled",server="api"} 0
picket_pod_requests_total{result="throttled",server="kubelet"} 0
picket_pod_requests_total{result="unauthenticated",server="api"} 0
picket_pod_requests_total{result="unauthenticated",server="kubelet"} 0
picket_pod_unstable{namespace="default",pod="web-abcde"} 0
picket_pods{phase="Failed"} 0
picket_pods{phase="Pending"} 0
picket_pods{phase="Running"} 1
picket_pods{phase="Succeeded"} 0
picket_pods{phase="Unknown"} 0
picket_rollout_blocked{daemonset="web",namespace="default",reason="CannotMakePod"} 0
picket_rollout_blocked{daemonset="web",namespace="default",reason="HostBehind"} 0
picket_rollout_blocked{daemonset="web",namespace="default",reason="HostLost"} 1
picket_rollout_blocked{daemonset="web",namespace="default",reason="HostStuck"} 0
picket_rollout_blocked{daemonset="web",namespace="default",reason="HostUnavailable"} 0
picket_rollout_blocked{daemonset="web",namespace="default",reason="Paused"} 0
picket_rollout_wave{daemonset="web",namespace="default"} 2
picket_rollout_wave_state{daemonset="web",namespace="default",state="Waiting"} 0
picket_rollout_wave_state{daemonset="web",namespace="default",state="Open"} 0
picket_rollout_wave_state{daemonset="web",namespace="default",state="Soaking"} 1
picket_rollout_wave_state{daemonset="web",namespace="default",state="Held"} 0
picket_rollout_wave_state{daemonset="web",namespace="default",state="Stuck"} 0
picket_rollout_wave_end_timestamp_seconds{daemonset="web",namespace="default"} 1.7000006e+09
picket_rollout_wave_waits_for{daemonset="web",host="a",namespace="default"} 1
picket_rollout_wave_waits_for{daemonset="web",host="b",namespace="default"} 1
picket_rollout_wave_waits_for{daemonset="web",host="c",namespace="default"} 1
picket_rollout_wave_waits_for{daemonset="web",host="d",namespace="default"} 1
picket_rollout_wave_waits_for{daemonset="web",host="e",namespace="default"} 1
`)
	m.ObserveReload(nil)
	expectSeries(t, pageOf(t, c), "picket_config", "picket_config_last_reload_successful 1\npicket_config_reload_errors_total 1\n")
}

func TestMetricsOfAnEmptyHost(t *testing.T) {
	text := testHost{}.metrics(t)
	expectSeries(t, text, "kube_", "")
	expectSeries(t, text, "picket_containerd", "picket_containerd_up 0\n")
}

// TestMetricsLint holds every name, help and label against Prometheus' own rules.
func TestMetricsLint(t *testing.T) {
	h := newTestHost()
	h.Fleet = testFleetSnapshot()
	text := h.metrics(t)
	problems, err := promlint.New(strings.NewReader(text)).Lint()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
	if n := strings.Count(text, "# TYPE "); n < 80 {
		t.Errorf("only %d metrics were looked at", n)
	}
}

// TestMetricsAreDescribed: a pedantic registry refuses what the collector sends but did not describe.
func TestMetricsAreDescribed(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	reg.MustRegister(newSnapshotCollector(func() Snapshot {
		h := newTestHost()
		h.Fleet = testFleetSnapshot()
		return h.Snapshot
	}))
	if _, err := reg.Gather(); err != nil {
		t.Error(err)
	}
}

func TestMetricsSurviveHostileNames(t *testing.T) {
	h := newTestHost()
	h.ManifestErrors = map[string]int{"a\xff\n\".yaml": 1}
	h.DaemonSets[0].Labels = map[string]string{"x": "\xfe\n\"\\"}
	text := h.metrics(t)
	expectSeries(t, text, "picket_manifest", `picket_manifest_errors{file="a?\n\".yaml"} 1`+"\n")
	expectSeries(t, text, "kube_daemonset_labels", `kube_daemonset_labels{daemonset="web",label_x="?\n\"\\",namespace="default"} 1`+"\n")
}

// TestOneBadMetricSpoilsNoOther: two files whose names differ only in what is no UTF-8 make the same series.
func TestOneBadMetricSpoilsNoOther(t *testing.T) {
	h := newTestHost()
	h.ManifestErrors = map[string]int{"\xff": 1, "\xfe": 1}
	c, _ := h.content()
	if text, err := gatherText(c); err == nil || strings.Count(text, "# TYPE ") < 40 {
		t.Errorf("error %v, and\n%s", err, text)
	}
}
