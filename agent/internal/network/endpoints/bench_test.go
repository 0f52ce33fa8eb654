package endpoints

import (
	"bufio"
	"fmt"
	"net/http"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// request sends a viewer's GET request. The response is closed at the end of the test.
func request(t testing.TB, h *apitest.Host, path string) *http.Response {
	t.Helper()
	config := h.Config(t, "alice", apitest.Viewers)
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		t.Fatal(err)
	}
	res, err := client.Get(config.Host + path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { res.Body.Close() })
	return res
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkPodChange measures the CPU time of the whole process from a pod's status until a client has received the watch event over TLS.
// The fleet has 5,000 hosts and 10 DaemonSets, each with a Service. The watch has kube-proxy's selector.
func BenchmarkPodChange(b *testing.B) {
	const hosts, daemonSets = 5000, 10
	h := apitest.Start(b)
	f := newTestFleet(b, h.Cache, hosts)
	for i := range daemonSets {
		f.run(fmt.Sprint("web", i), onHostNetwork)
		f.setService(fmt.Sprint("web", i), fmt.Sprintf(`{clusterIP: 10.96.1.%[1]d, selector: {app: web%[1]d}, ports: [{port: 80, targetPort: http}]}`, i))
	}
	const path = "/apis/discovery.k8s.io/v1/endpointslices?watch=true&labelSelector=!service.kubernetes.io/headless"
	began := cpuTime()
	events := bufio.NewReaderSize(request(b, h, path).Body, 1<<20)
	awaitEvent := func() {
		if _, err := events.ReadSlice('\n'); err != nil {
			b.Fatal(err)
		}
	}
	for range h.Cache.Len(ResourceSlices) {
		awaitEvent()
	}
	first, changes := cpuTime()-began, 0
	began = cpuTime()
	for ; b.Loop(); changes++ {
		f.report(changes%hosts, "web0", func(s *daemonset.Status) { s.Ready = changes/hosts%2 == 1 })
		awaitEvent()
	}
	b.ReportMetric((cpuTime()-began).Seconds()*1000/float64(changes), "cpu-ms/change")
	b.ReportMetric(first.Seconds()*1000, "cpu-ms/first-list")
}
