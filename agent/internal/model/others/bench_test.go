package others

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	goruntime "runtime"
	"runtime/debug"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// processorTime returns what this process has used.
func processorTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func heap() float64 {
	goruntime.GC()
	goruntime.GC()
	var m goruntime.MemStats
	goruntime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// BenchmarkFleet prints what the pods of a fleet cost this host, with 20 DaemonSets on PICKET_HOSTS hosts (500): the memory before and after
// the first request, each piece of news, and `kubectl get pods -A`, for which the first one has to find all pods. Times are of the processor.
func BenchmarkFleet(b *testing.B) {
	size := 500
	if n, err := strconv.Atoi(os.Getenv("PICKET_HOSTS")); err == nil {
		size = n
	}
	for b.Loop() {
		h := apitest.Start(b)
		f := newFleet(b, h.Cache, 0, 20)
		for i := range size {
			for _, ds := range f.daemonSets {
				f.report(fmt.Sprintf("host-%04d", i), ds, nil)
			}
		}
		before := heap()
		for i := range size {
			f.SetHost(&Host{Name: fmt.Sprintf("host-%04d", i), Address: "10.1.2.3"})
		}
		unasked := heap()
		b.ReportMetric((unasked-before)/float64(size), "unasked-B/host")
		cost := func(unit string, times int, do func(i int)) {
			debug.FreeOSMemory() // else a small fleet has enough of what came before
			began := processorTime()
			for i := range times {
				do(i)
			}
			b.ReportMetric(float64((processorTime()-began).Microseconds())/1000/float64(times), unit)
		}
		some := min(size, 500)
		event := func(i int) {
			f.report(fmt.Sprintf("host-%04d", i), f.daemonSets[3], func(s *daemonset.Status) { s.Restarts++ })
		}
		cost("unasked-status-ms", some, event)
		cost("first-get-pods-ms", 1, func(int) { getPods(b, h) })
		b.ReportMetric((heap()-unasked)/float64(20*size), "asked-B/pod")
		cost("status-ms", some, func(i int) {
			f.report(fmt.Sprintf("host-%04d", i), f.daemonSets[4], func(s *daemonset.Status) { s.Restarts++ })
		})
		cost("lost-host-ms", some, func(i int) {
			f.SetHost(&Host{Name: fmt.Sprintf("host-%04d", i), Address: "10.1.2.3", Unreachable: "no word from it", Since: began})
		})
		cost("apply-ms", 3, func(int) {
			changed := f.daemonSets[0].DeepCopy()
			changed.Spec.Template.Spec.Containers[0].Image += "0"
			f.SetDaemonSet(changed, daemonset.NextHistory(daemonset.NextHistory(nil, f.daemonSets[0], nil), changed, nil))
		})
		cost("get-pods-ms", 1, func(int) { getPods(b, h) })
		h.Stop(b)
	}
}

// getPods reads all pods as kubectl does: as a table, in pages of 500. It does not decode them, so nearly all of the time is the server's.
func getPods(b *testing.B, h *apitest.Host) {
	b.Helper()
	transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", h.Socket) }}
	defer transport.CloseIdleConnections()
	next := regexp.MustCompile(`"continue":"([^"]*)"`)
	var head [1 << 10]byte
	for token := []byte{}; token != nil; {
		req, _ := http.NewRequest(http.MethodGet, "http://picket/api/v1/pods?limit=500&continue="+string(token), nil)
		req.Header.Set("Accept", "application/json;as=Table;v=v1;g=meta.k8s.io")
		res, err := transport.RoundTrip(req)
		if err != nil {
			b.Fatal(err)
		}
		n, _ := io.ReadFull(res.Body, head[:])
		token = nil
		if found := next.FindSubmatch(head[:n]); found != nil {
			token = bytes.Clone(found[1])
		}
		_, _ = io.Copy(io.Discard, res.Body)
		_ = res.Body.Close()
	}
}
