//go:build realhost

package host

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/picketd/picket/runtime/runtimetest"
)

// BenchmarkWatchers prints what 200 clients cost an agent that watch its pods and DaemonSets, each over a connection of its own, while a
// DaemonSet changes a hundred times.
func BenchmarkWatchers(b *testing.B) {
	const watchers = 200
	h := newRealHost(b)
	agent := h.launch()
	client := h.clientset()
	sets := client.AppsV1().DaemonSets("default")
	if _, err := sets.Create(b.Context(), busyDaemon("web", "busybox:1", ""), metav1.CreateOptions{}); err != nil {
		b.Fatal(err)
	}
	h.settled(client)
	pid := agent.cmd.Process.Pid
	change := func(from int) {
		for i := range 100 {
			patch := fmt.Sprintf(`{"metadata":{"annotations":{"n":"%d"}}}`, from+i)
			if _, err := sets.Patch(b.Context(), "web", types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
				b.Fatal(err)
			}
		}
	}
	change(0)
	before := runtimetest.StatusKB(b, pid, "RssAnon")
	config, err := clientcmd.BuildConfigFromFlags("", h.kubeconfig())
	if err != nil {
		b.Fatal(err)
	}
	path := []string{"/api/v1/pods", "/apis/apps/v1/daemonsets"}
	for i := range watchers {
		body := openWatch(b, config, path[i%2])
		defer body.Close()
	}
	change(100)
	time.Sleep(time.Second) // the last changes are on their way
	for b.Loop() {          // once, whatever -benchtime says
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric((runtimetest.StatusKB(b, pid, "RssAnon")-before)/1024, "watchers-MB")
	b.ReportMetric(before/1024, "before-MB")
}

// openWatch begins a watch over a connection of its own, in kubectl's form, and reads it from then on.
func openWatch(b *testing.B, config *rest.Config, path string) io.Closer {
	b.Helper()
	tls, err := rest.TLSConfigFor(config)
	if err != nil {
		b.Fatal(err)
	}
	req, err := http.NewRequest(http.MethodGet, config.Host+path+"?watch=true", nil)
	if err != nil {
		b.Fatal(err)
	}
	req.Header.Set("Accept", "application/json;as=Table;v=v1;g=meta.k8s.io")
	res, err := (&http.Transport{TLSClientConfig: tls, ForceAttemptHTTP2: true}).RoundTrip(req)
	if err != nil {
		b.Fatal(err)
	}
	lines := bufio.NewReader(res.Body)
	if _, err := lines.ReadSlice('\n'); err != nil && err != bufio.ErrBufferFull {
		b.Fatal(err)
	}
	go func() { _, _ = lines.WriteTo(io.Discard) }()
	return res.Body
}
