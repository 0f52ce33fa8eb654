//go:build realhost

package host

import (
	"context"
	"os"
	goruntime "runtime"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubectl/pkg/util/podutils"

	"github.com/picketd/picket/runtime/runtimetest"
)

// readyPod is the one pod that is not on its way out, once it is ready; nil before.
func readyPod(t *testing.T, client *kubernetes.Clientset) *corev1.Pod {
	t.Helper()
	list, err := client.CoreV1().Pods("default").List(context.Background(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if len(list.Items) != 1 || list.Items[0].DeletionTimestamp != nil || !podutils.IsPodReady(&list.Items[0]) {
		return nil
	}
	return &list.Items[0]
}

// Fifty pods with a network of their own come and go on a real containerd: no goroutine, descriptor, shim, mount, link, rule or
// cgroup of them stays.
func TestRealNothingGrows(t *testing.T) {
	h := newRealHost(t)
	h.start()
	client := h.clientset()
	ds := busyDaemon("web", "busybox:1", "")
	ds.Spec.Template.Spec.HostNetwork = false
	if _, err := client.AppsV1().DaemonSets("default").Create(t.Context(), ds, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	var uids []string
	next := func() (p *corev1.Pod) {
		h.eventually("a ready pod", func() bool { p = readyPod(t, client); return p != nil })
		uids = append(uids, string(p.UID))
		return p
	}
	cycle := func(n int) {
		for range n {
			if err := client.CoreV1().Pods("default").Delete(t.Context(), next().Name, metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		next()
	}
	cycle(5)
	before := h.footprint(uids)
	cycle(50)
	var after map[string]int
	h.eventually("what belongs to removed pods is gone", func() bool {
		after = h.footprint(uids)
		for what, n := range after {
			if n > before[what] {
				return false
			}
		}
		return true
	})
	t.Logf("before %v, after %v", before, after)
}

// footprint counts what pods leave on a host; tests of other packages may run pods on the machine.
func (h *realHost) footprint(uids []string) map[string]int {
	count := func(dir, part string) int {
		n := 0
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			if strings.Contains(e.Name(), part) {
				n++
			}
		}
		return n
	}
	return map[string]int{
		"goroutines": goruntime.NumGoroutine(), "descriptors": count("/proc/self/fd", ""), "shims": len(shared.containerd.Shims()),
		"mounts": len(runtimetest.Mounts(h.dir)), "links": count("/sys/class/net/"+h.runtimeConfig().BridgeName()+"/brif", ""), "records": count(h.dataPath("pods"), ""),
		"leases": count(h.cfg.DataDir+"/cni", ""), "cgroups": cgroupsOf(uids),
	}
}
