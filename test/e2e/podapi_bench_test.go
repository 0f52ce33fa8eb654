//go:build realhost

package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

const podAPIAddress = "10.87.0.1"

func inMillis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// podAPICosts holds the measurements with the API for pods either on or off.
type podAPICosts struct {
	starts            []time.Duration
	cpu               time.Duration // of the agent, for all starts and removals
	heapMB, privateMB float64       // means
}

// BenchmarkPodAPIUnused prints what the API for pods costs if no pod calls it. Two hosts with five pods each start further pods in turns,
// one with the API and one without. They swap roles in each round. -benchtime sets the starts of a host in a round.
func BenchmarkPodAPIUnused(b *testing.B) {
	const rounds = 4
	f, dir := newProbeFleet(b, 2, 0)
	f.runSleepers(5)
	starts := 0
	for b.Loop() {
		starts++
	}
	var on, off podAPICosts
	for round := range rounds {
		hosts, costs := []*lab.Host{f.Hosts[round%2], f.Hosts[1-round%2]}, []*podAPICosts{&on, &off}
		for i, address := range []string{podAPIAddress, ""} {
			f.Must(hosts[i].Configure(func(config map[string]any) { config["podAPI.address"] = address }))
			f.Must(hosts[i].Restart(b.Context()))
		}
		clients := []*kubernetes.Clientset{f.clientset(hosts[0]), f.clientset(hosts[1])}
		for n := range 2 * (starts + 1) {
			i := (n + n/2) % 2 // on, off, off, on
			before := runtimetest.CPUTime(b, hosts[i].PID())
			took := f.timeStart(hosts[i], clients[i], fmt.Sprintf("probe-%d-%d", round, n), dir)
			if n >= 2 { // the first start pulls the image
				costs[i].starts = append(costs[i].starts, took)
				costs[i].cpu += runtimetest.CPUTime(b, hosts[i].PID()) - before
			}
		}
		for i, h := range hosts {
			costs[i].privateMB += runtimetest.StatusKB(b, h.PID(), "RssAnon") / 1024 / rounds
			costs[i].heapMB += f.liveHeap(h) / (1 << 20) / rounds
		}
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(runtimetest.Median(on.starts))/float64(runtimetest.Median(off.starts)), "start-ratio")
	b.ReportMetric(on.heapMB-off.heapMB, "more-heap-MB")
	b.ReportMetric(on.privateMB-off.privateMB, "more-private-MB")
	for name, c := range map[string]podAPICosts{"on": on, "off": off} {
		b.Logf("%-3s: start %.1f ms (median), %.1f ms (least); the agent's CPU for start and removal %.1f ms; heap %.2f MB, private %.2f MB", name,
			inMillis(runtimetest.Median(c.starts)), inMillis(slices.Min(c.starts)), inMillis(c.cpu)/float64(len(c.starts)), c.heapMB, c.privateMB)
	}
}

// timeStart returns the time from the POST of a DaemonSet for one host to its container's first instruction. It removes the DaemonSet.
func (f *realFleet) timeStart(h *lab.Host, client *kubernetes.Clientset, name, dir string) time.Duration {
	ctx, ds := f.T.Context(), decodeDaemonSet(f.T, probeSet(name, dir))
	ds.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: h.Name}
	began := time.Now()
	_, err := client.AppsV1().DaemonSets("default").Create(ctx, ds, metav1.CreateOptions{})
	f.Must(err)
	started, err := runtimetest.AwaitProbe(ctx, filepath.Join(dir, name+"-"+h.Name), 1)
	f.Must(err)
	f.Must(client.AppsV1().DaemonSets("default").Delete(ctx, name, metav1.DeleteOptions{}))
	f.Until("the pod is removed", func() bool {
		list, err := client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{LabelSelector: "app=" + name, FieldSelector: "spec.nodeName=" + h.Name})
		return err == nil && len(list.Items) == 0
	})
	return started.Sub(began)
}

// liveHeap returns the bytes on an agent's heap after garbage collection.
func (f *realFleet) liveHeap(h *lab.Host) float64 {
	for range 2 { // the second collection empties the pools
		f.Run(h, "", "get", "--raw", "/debug/pprof/heap?gc=1")
	}
	text, err := h.Metrics(f.T.Context())
	f.Must(err)
	bytes, err := strconv.ParseFloat(regexp.MustCompile(`(?m)^go_memstats_heap_alloc_bytes (.*)$`).FindStringSubmatch(text)[1], 64)
	f.Must(err)
	return bytes
}

// runSleepers runs the DaemonSets sleeper-0 and so on, half of them on the host's network. Their ServiceAccount has cluster-admin.
func (f *realFleet) runSleepers(n int) {
	manifest := `{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: sleepers},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}, subjects: [{kind: ServiceAccount, name: default, namespace: default}]}`
	for i := range n {
		manifest += fmt.Sprintf(`
---
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: sleeper-%[1]d}, spec: {selector: {matchLabels: {app: sleeper-%[1]d}},
  template: {metadata: {labels: {app: sleeper-%[1]d}}, spec: {hostNetwork: %[2]t, containers: [{name: c, image: busybox, command: [sleep, 1d]}]}}}}`, i, i%2 == 0)
	}
	f.Run(f.Hosts[0], "---\n"+manifest, "apply", "--wait", "-f", "-")
}

// podCaller sends requests with the credentials of a pod, from its host's network.
type podCaller struct {
	token     string
	transport *http.Transport
}

func (f *realFleet) podCaller(sleeper int) podCaller {
	const dir = "/var/run/secrets/kubernetes.io/serviceaccount/"
	h, roots := f.Hosts[0], x509.NewCertPool()
	token, ca, _ := strings.Cut(f.Run(h, "", "exec", fmt.Sprint("ds/sleeper-", sleeper), "--", "sh", "-c", "cat "+dir+"token; echo; cat "+dir+"ca.crt"), "\n")
	roots.AppendCertsFromPEM([]byte(ca))
	c := podCaller{token, &http.Transport{DialContext: h.Dial, TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}
	f.T.Cleanup(c.transport.CloseIdleConnections)
	return c
}

// call sends a GET, or a POST if there is a body, and reads the response.
func (c podCaller) call(ctx context.Context, url, body string) error {
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header = http.Header{"Authorization": {"Bearer " + c.token}, "Content-Type": {"application/json"}}
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil || response.StatusCode < http.StatusMultipleChoices {
		return err
	}
	return fmt.Errorf("%s: %s", url, response.Status)
}

// handshake opens a TLS connection and closes it.
func (c podCaller) handshake(ctx context.Context) error {
	conn, err := c.transport.DialContext(ctx, "tcp", net.JoinHostPort(podAPIAddress, "443"))
	if err != nil {
		return err
	}
	defer conn.Close()
	return tls.Client(conn, &tls.Config{RootCAs: c.transport.TLSClientConfig.RootCAs, ServerName: podAPIAddress}).HandshakeContext(ctx)
}

const (
	podAPIURL  = "https://" + podAPIAddress
	summaryURL = "https://127.0.0.1:10250/stats/summary"
)

func newPodAPIHost(b *testing.B, pods int) *realFleet {
	f := newRealFleet(b, 1, 0, lab.Options{})
	f.runSleepers(pods)
	return f
}

// BenchmarkPodAPISummary prints the processor time of one /stats/summary for 20 pods: the agent's, and that of containerd with its shims.
// Both include half a second of idling.
func BenchmarkPodAPISummary(b *testing.B) {
	f := newPodAPIHost(b, 20)
	h, c := f.Hosts[0], f.podCaller(0)
	f.Must(c.call(b.Context(), summaryURL, ""))
	pids := runtimetest.ProcessesOf(b, "containerd", h.Dir)
	used := func() (agent, containerd time.Duration) {
		for _, pid := range pids {
			containerd += runtimetest.CPUTime(b, pid)
		}
		return runtimetest.CPUTime(b, h.PID()), containerd
	}
	const requests = 30 // CPUTime counts in steps of 10 ms
	var took []time.Duration
	agentBefore, containerdBefore := used()
	for range requests {
		time.Sleep(510 * time.Millisecond) // the agent reuses a sample for half a second
		began := time.Now()
		f.Must(c.call(b.Context(), summaryURL, ""))
		took = append(took, time.Since(began))
	}
	agent, containerd := used()
	for b.Loop() { // it is measured once, whatever -benchtime says
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(inMillis(agent-agentBefore)/requests, "agent-cpu-ms")
	b.ReportMetric(inMillis(containerd-containerdBefore)/requests, "containerd-cpu-ms")
	b.ReportMetric(inMillis(runtimetest.Median(took)), "wall-ms")
}

// BenchmarkPodAPIFlood prints the latency of the agent's loop and of another pod, before and during floods by 32 clients of one pod. A
// flood is measured after it has used up the pod's bursts. The list has 4 MB.
func BenchmarkPodAPIFlood(b *testing.B) {
	f := newPodAPIHost(b, 7)
	admin, quiet := f.clientset(f.Hosts[0]), f.podCaller(0)
	for i := range 20 {
		meta := metav1.ObjectMeta{Name: fmt.Sprint("large-", i), Annotations: map[string]string{"text": strings.Repeat("x", 200_000)}}
		_, err := admin.CoreV1().ServiceAccounts("default").Create(b.Context(), &corev1.ServiceAccount{ObjectMeta: meta}, metav1.CreateOptions{})
		f.Must(err)
	}
	for i, flood := range []struct{ name, url, body string }{
		{"small requests", podAPIURL + "/api/v1/namespaces/default", ""},
		{"large lists", podAPIURL + "/api/v1/serviceaccounts", ""},
		{"watches", podAPIURL + "/api/v1/serviceaccounts?watch=1&timeoutSeconds=1", ""},
		{"TokenReviews", podAPIURL + "/apis/authentication.k8s.io/v1/tokenreviews", `{"spec":{"token":"` + quiet.token + `"}}`},
		{"/stats/summary", summaryURL, ""},
		{"TLS handshakes", "", ""},
	} {
		loud := f.podCaller(i + 1)
		send := func(ctx context.Context) error { return loud.call(ctx, flood.url, flood.body) }
		if flood.url == "" {
			send = loud.handshake
		}
		f.Must(send(b.Context()))
		before := f.latencies(admin, quiet, time.Second)
		ctx, cancel := context.WithCancel(b.Context())
		var clients sync.WaitGroup
		var served atomic.Int64
		for range 32 {
			clients.Go(func() {
				for ctx.Err() == nil {
					if send(ctx) == nil {
						served.Add(1)
					}
				}
			})
		}
		time.Sleep(4 * time.Second)
		served.Store(0)
		during := f.latencies(admin, quiet, 3*time.Second)
		b.Logf("%-14s before: %s | during: %s, %d/s served", flood.name, before, during, served.Load()/3)
		cancel()
		clients.Wait()
	}
	for b.Loop() { // it is measured once, whatever -benchtime says
	}
	b.ReportMetric(0, "ns/op")
}

// latencies measures, for a period, a request that waits for the agent's loop and a request of a pod. It prints medians and 90th percentiles.
func (f *realFleet) latencies(admin *kubernetes.Clientset, pod podCaller, period time.Duration) string {
	ctx, pid := f.T.Context(), f.Hosts[0].PID()
	requests := []func() error{
		func() error {
			return admin.RESTClient().Get().AbsPath("/apis/picket.io/v1/namespaces/default/daemonsets/sleeper-0/why").Do(ctx).Error()
		},
		func() error { return pod.call(ctx, podAPIURL+"/api/v1/namespaces/default", "") },
	}
	var took [2][]time.Duration
	start, cpu := time.Now(), runtimetest.CPUTime(f.T, pid)
	for ; time.Since(start) < period; time.Sleep(25 * time.Millisecond) {
		for i, request := range requests {
			began := time.Now()
			f.Must(request())
			took[i] = append(took[i], time.Since(began))
		}
	}
	share := 100 * (runtimetest.CPUTime(f.T, pid) - cpu) / time.Since(start)
	percentiles := func(list []time.Duration) string {
		slices.Sort(list)
		return fmt.Sprintf("%.1f/%.1f ms", inMillis(list[len(list)/2]), inMillis(list[len(list)*9/10]))
	}
	return fmt.Sprintf("loop %s, other pod %s, agent %d %% of a core", percentiles(took[0]), percentiles(took[1]), share)
}
