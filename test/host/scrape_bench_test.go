//go:build realhost

package host

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// BenchmarkScrape prints how much processor time the agent of a host with 20 pods takes for one look of a Prometheus at each path, and at all of
// them; also how much it sends.
func BenchmarkScrape(b *testing.B) {
	h := newRealHost(b)
	agent := h.launch()
	client := h.clientset()
	for i := range 20 {
		ds := busyDaemon(fmt.Sprintf("idle-%02d", i), "busybox:1", "")
		ds.Spec.Template.Spec.HostNetwork = i%2 == 0
		ds.Spec.Template.Spec.Containers[0].Command = []string{"sleep", "1000000"}
		if _, err := client.AppsV1().DaemonSets("default").Create(context.Background(), ds, metav1.CreateOptions{}); err != nil {
			b.Fatal(err)
		}
	}
	h.settled(client)
	pid := agent.cmd.Process.Pid
	paths := []string{"/metrics", "/metrics/state", "/metrics/fleet", "/metrics/cadvisor", "/metrics/resource"}
	for b.Loop() { // rounds are measured, whatever -benchtime says
	}
	const rounds = 100
	var sum time.Duration
	for _, path := range paths {
		var size int64
		h.look(path)
		before := processTime(b, pid)
		for range rounds {
			size = h.look(path)
		}
		used := (processTime(b, pid) - before) / rounds
		sum += used
		name := strings.TrimPrefix(strings.TrimPrefix(path, "/metrics/"), "/")
		b.ReportMetric(float64(used.Microseconds())/1000, name+"-ms")
		b.ReportMetric(float64(size)/1024, name+"-KB")
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(sum.Microseconds())/1000, "all-ms")
}

// look scrapes a path with the headers of a Prometheus, and returns how many bytes came.
func (h *realHost) look(path string) int64 {
	request, err := http.NewRequest(http.MethodGet, "http://"+h.cfg.Metrics.Listen+path, nil)
	if err != nil {
		h.t.Fatal(err)
	}
	request.Header.Set("Accept", "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,text/plain;version=0.0.4;q=0.5,*/*;q=0.1")
	request.Header.Set("Accept-Encoding", "gzip")
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		h.t.Fatal(err)
	}
	defer answer.Body.Close()
	n, err := io.Copy(io.Discard, answer.Body)
	if err != nil || answer.StatusCode != http.StatusOK {
		h.t.Fatal(answer.Status, err)
	}
	return n
}

// processTime is what all threads of a process have used so far, also those that have ended.
func processTime(b *testing.B, pid int) time.Duration {
	b.Helper()
	var used unix.Timespec
	const ofProcess = 2 // the kernel's CPUCLOCK_SCHED
	if err := unix.ClockGettime(int32(^pid<<3|ofProcess), &used); err != nil {
		b.Fatal(err)
	}
	return time.Duration(used.Nano())
}
