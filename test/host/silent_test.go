//go:build realhost

package host

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/runtime/runtimetest"
)

// On a host that is busy, or whose disk hangs, a shim may not answer in the time that containerd gives it. What it runs still runs: an
// agent that starts meanwhile asks again, and restarts nothing.
func TestRealShimIsSilent(t *testing.T) {
	h := newRealHost(t)
	h.start()
	check := h.steady()
	h.stop()
	answers := func() {}
	for _, pid := range h.pids() {
		answers = runtimetest.StopShim(t, pid)
	}
	h.start()
	client := h.clientset()
	later := busyDaemon("later", "busybox:1", "")
	if _, err := client.AppsV1().DaemonSets("default").Create(t.Context(), later, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	h.eventually("another DaemonSet runs", func() bool {
		ds, err := client.AppsV1().DaemonSets("default").Get(t.Context(), "later", metav1.GetOptions{})
		return err == nil && ds.Status.NumberReady == 1
	})
	answers()
	if err := client.AppsV1().DaemonSets("default").Delete(t.Context(), "later", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	h.eventually("it is gone", func() bool { return len(h.pids()) == 1 })
	h.settled(client)
	check()
}
