package metrics

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/runtime"
)

func TestKubeletHandler(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		web, pending := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web", UID: "1"}}, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "pending", UID: "2"}}
		web.Status.HostIP = "127.0.0.1"
		web.Spec.Containers = []corev1.Container{{Name: "a"}, {Name: "b"}}
		web.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1k")}
		start := time.Now()
		var failure error
		container := func(name string) Container { // it uses half a core
			used := runtime.Stats{At: time.Now(), CPUUsage: time.Since(start) / 2, MemoryWorking: 100, PageFaults: 5}
			return Container{Pod: web, Status: corev1.ContainerStatus{Name: name, ContainerID: name}, Usage: runtime.Usage{Stats: used}}
		}
		handler := NewKubeletHandler(Kubernetes{
			Node: "host-01", Pods: func() []*corev1.Pod { return []*corev1.Pod{pending, web} },
			Host: func() (hostinfo.Used, error) { return hostinfo.Used{At: time.Now(), CPU: 2 * time.Since(start)}, nil },
			Containers: func(context.Context) ([]Container, error) {
				return []Container{container("a"), container("b")}, failure
			},
			Interfaces: func() []Interface { return []Interface{{web, runtime.Interface{Name: "eth0", SentBytes: 7}}} },
		}, t.TempDir(), http.RedirectHandler("/", http.StatusFound))
		get := func(path string, code int, into any) {
			t.Helper()
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
			if w.Code != code || into != nil && json.Unmarshal(w.Body.Bytes(), into) != nil {
				t.Fatalf("%s: %d %s", path, w.Code, w.Body)
			}
		}
		var list corev1.PodList
		if get("/pods", 200, &list); list.Kind != "PodList" || len(list.Items) != 2 {
			t.Errorf("pods: %+v", list)
		}
		var s stats.Summary
		if get("/stats/summary", 200, &s); s.Node.NodeName != "host-01" || *s.Node.CPU.UsageNanoCores != 2e9 || *s.Node.Fs.CapacityBytes == 0 || len(s.Pods) != 1 {
			t.Fatalf("summary: %+v", s)
		}
		if p := s.Pods[0]; p.PodRef.UID != "1" || *p.CPU.UsageNanoCores != 1e9 || *p.Containers[1].CPU.UsageNanoCores != 5e8 ||
			*p.Memory.WorkingSetBytes != 200 || *p.Network.TxBytes != 7 {
			t.Errorf("pod: %+v", p)
		}
		if p := s.Pods[0]; *p.Memory.PageFaults != 10 || *p.Containers[0].Memory.AvailableBytes != 900 ||
			p.Containers[1].Memory.AvailableBytes != nil || p.Memory.AvailableBytes != nil {
			t.Errorf("memory of a pod in which one container has a limit: %+v", p)
		}
		if m := s.Node.Memory; *m.UsageBytes < *m.WorkingSetBytes || *m.RSSBytes == 0 || *m.PageFaults <= *m.MajorPageFaults || s.Node.Network.Name != "lo" {
			t.Errorf("node: %+v", s.Node)
		}
		web.Spec.HostNetwork, web.Spec.Containers[1].Resources = true, web.Spec.Containers[0].Resources
		if get("/stats/summary", 200, &s); s.Pods[0].Network.Name != "lo" || *s.Pods[0].Memory.AvailableBytes != 1800 {
			t.Errorf("a pod with limits on the host's network: %+v", s.Pods[0])
		}
		get("/metrics/cadvisor", http.StatusFound, nil)
		failure = errors.New("containerd is down")
		get("/stats/summary", 200, nil) // the last sample is still new
		time.Sleep(time.Second)
		get("/stats/summary", 503, nil)
	})
}
