package api_test

import (
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
)

const pathMetrics = "/apis/metrics.k8s.io/v1beta1"

func using(cpu, memory string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse(memory)}
}

// measuringFleet is startFleet whose hosts use 1, 2 and 3 tenths of a core, and their pods a tenth of that. It counts the questions.
func measuringFleet(t *testing.T) (*apitest.Fleet, *atomic.Int32) {
	t.Helper()
	f := startFleet(t)
	asked := new(atomic.Int32)
	for i, host := range threeHosts {
		digit := string(rune('1' + i))
		f.Host(host.Node).Backend.OnUsage = func(kind string) ([]cache.Object, error) {
			asked.Add(1)
			window := metav1.Duration{Duration: time.Second}
			if kind == "NodeMetrics" {
				return []cache.Object{&metricsv1beta1.NodeMetrics{ObjectMeta: metav1.ObjectMeta{Name: host.Node}, Window: window, Usage: using(digit+"00m", digit+"Gi")}}, nil
			}
			return []cache.Object{&metricsv1beta1.PodMetrics{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web-" + digit, Labels: map[string]string{"app": "web"}}, Window: window,
				Containers: []metricsv1beta1.ContainerMetrics{{Name: "main", Usage: using(digit+"0m", digit+"0Mi")}},
			}}, nil
		}
	}
	return f, asked
}

func TestKubectlTop(t *testing.T) {
	f, asked := measuringFleet(t)
	for _, node := range threeHosts { // kubectl shows percentages of what a Node has
		f.Host("host-01").Cache.Set(apitest.Nodes, &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: node.Node}, Status: corev1.NodeStatus{Allocatable: using("2", "8Gi"), Capacity: using("2", "8Gi")},
		})
	}
	k := f.Host("host-01").Kubectl(t, "victor", apitest.Viewers)
	for _, tt := range []struct {
		args string
		want string
	}{
		{"top node", "NAME CPU(cores) CPU(%) MEMORY(bytes) MEMORY(%) host-01 100m 5% 1024Mi 12% host-02 200m 10% 2048Mi 25% host-03 300m 15% 3072Mi 37%"},
		{"top node host-02 --no-headers", "host-02 200m 10% 2048Mi 25%"},
		{"top pod", "NAME CPU(cores) MEMORY(bytes) web-1 10m 10Mi web-2 20m 20Mi web-3 30m 30Mi"},
		{"top pod -A --containers --sort-by=cpu --no-headers", "default web-3 main 30m 30Mi default web-2 main 20m 20Mi default web-1 main 10m 10Mi"},
		{"top pod -l app=web --no-headers --field-selector=spec.nodeName=host-02", "web-2 20m 20Mi"},
		{"get nodes.metrics.k8s.io host-01", "NAME CPU MEMORY WINDOW host-01 100m 1Gi 1s"},
	} {
		if out := strings.Join(strings.Fields(k.Run("", strings.Fields(tt.args)...)), " "); out != tt.want {
			t.Errorf("%s:\n%s\nwant\n%s", tt.args, out, tt.want)
		}
	}
	if out := k.Run("", "get", "nodes"); !strings.Contains(out, "STATUS") {
		t.Errorf("nodes are not Nodes any more:\n%s", out)
	}
	// A question about one pod is one host's.
	asked.Store(0)
	if out := k.Run("", "top", "pod", "web-3", "--no-headers"); !strings.Contains(out, "30m") || asked.Load() != 1 {
		t.Errorf("%d hosts were asked: %s", asked.Load(), out)
	}
	for args, want := range map[string]string{
		"top pod nope":    `pods "nope" not found`,
		"top node nope":   `nodes "nope" not found`,
		"top pod -l a=b":  "No resources found in default namespace.",
		"top node -l a=b": "metrics not available yet",
	} {
		if r := k.Try("", strings.Fields(args)...); !strings.Contains(r.Err, want) {
			t.Errorf("%s: %+v", args, r)
		}
	}
}

// Hosts that do not answer are left out and named; those that are known to be silent are not waited for.
func TestTopWithoutSomeHosts(t *testing.T) {
	f, _ := measuringFleet(t)
	c := newClient(t, f.Host("host-01"), "victor", apitest.Viewers)
	f.Cut("host-02")
	var nodes metricsv1beta1.NodeMetricsList
	a := c.do("GET", pathMetrics+"/nodes", "", "")
	if err := json.Unmarshal([]byte(a.body), &nodes); err != nil || len(nodes.Items) != 2 || nodes.Kind != "NodeMetricsList" || nodes.Items[0].Kind != "NodeMetrics" {
		t.Errorf("%d %s", a.code, a.body)
	}
	if got, want := a.header.Get("Warning"), `cannot get metrics from host-02: host-02 cannot be reached: the link is cut`; !strings.Contains(got, want) {
		t.Errorf("the warning is %q", got)
	}
	if a := c.do("GET", pathMetrics+"/namespaces/default/pods/web-2", "", ""); a.code != 503 || !strings.Contains(a.status.Message, "the link is cut") {
		t.Errorf("its pod: %d %s", a.code, a.body)
	}
	f.Host("host-01").Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "host-03"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{
		{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Message: "host-03: no word from it since noon"},
	}}})
	a = c.do("GET", pathMetrics+"/pods", "", "")
	if got, want := a.header.Get("Warning"), `cannot get metrics from host-02, host-03: `; !strings.Contains(got, want) || !strings.Contains(a.body, `"web-1"`) {
		t.Errorf("the warning is %q\n%s", got, a.body)
	}
	a = c.do("GET", pathMetrics+"/nodes/host-03", "", "")
	if want := "host-03 cannot be reached: no word from it since noon"; a.code != 503 || !strings.Contains(a.status.Message, want) {
		t.Errorf("%d %s", a.code, a.body)
	}
}

// A host that nobody has asked lately has nothing to compare with: it is asked again. One that asks for another does not wait itself.
func TestTopAsksTwice(t *testing.T) {
	f, _ := measuringFleet(t)
	for _, host := range threeHosts {
		b, first := f.Host(host.Node).Backend, new(atomic.Bool)
		measured := b.OnUsage
		b.OnUsage = func(kind string) ([]cache.Object, error) {
			if !first.Swap(true) {
				return nil, api.ErrNotMeasured
			}
			return measured(kind)
		}
	}
	if a := as(t, f, "host-01", "host-02").forwarded("GET", pathMetrics+"/nodes", []string{"victor"}, []string{apitest.Viewers}); a.code != 503 || a.header.Get("Retry-After") != "1" {
		t.Errorf("a host that has just begun to measure says %d %v %s", a.code, a.header, a.body)
	}
	a := as(t, f, "host-01", "host-02").forwarded("GET", pathMetrics+"/nodes", []string{"victor"}, []string{apitest.Viewers})
	if a.code != 200 || strings.Count(a.body, `"usage"`) != 1 || a.header.Get("Warning") != "" {
		t.Errorf("then it tells of itself alone: %d %v %s", a.code, a.header, a.body)
	}
	a = newClient(t, f.Host("host-01"), "victor", apitest.Viewers).do("GET", pathMetrics+"/nodes", "", "")
	if a.code != 200 || strings.Count(a.body, `"100m"`)+strings.Count(a.body, `"200m"`)+strings.Count(a.body, `"300m"`) != 3 || a.header.Get("Warning") != "" {
		t.Errorf("%d %v %s", a.code, a.header, a.body)
	}
}

// What keeps this host from measuring is told as what keeps another.
func TestTopOfABrokenHost(t *testing.T) {
	f, _ := measuringFleet(t)
	f.Host("host-01").Backend.OnUsage = func(string) ([]cache.Object, error) { return nil, errors.New("containerd cannot be reached") }
	a := newClient(t, f.Host("host-01"), "victor", apitest.Viewers).do("GET", pathMetrics+"/nodes", "", "")
	if got := a.header.Get("Warning"); a.code != 200 || !strings.Contains(got, "cannot get metrics from host-01: containerd cannot be reached") {
		t.Errorf("%d %q %s", a.code, got, a.body)
	}
}
