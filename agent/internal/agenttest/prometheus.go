package agenttest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/picketd/picket/agent/internal/workload/promql/promqltest"
)

// Get returns what a host's metrics listener answers.
func (h *FleetHost) Get(path string) string {
	h.T.Helper()
	answer := httptest.NewRecorder()
	h.Agent().MetricsHandler.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, path, nil))
	if answer.Code != http.StatusOK {
		h.T.Fatalf("%s of %s: %d %s", path, h.Config.Node.Name, answer.Code, answer.Body)
	}
	return answer.Body.String()
}

// Scrape returns the lines that a host's metrics listener serves and that begin with prefix.
func (h *FleetHost) Scrape(prefix string) string {
	h.T.Helper()
	var text strings.Builder
	for line := range strings.Lines(h.Get("/metrics")) {
		if strings.HasPrefix(line, prefix) {
			text.WriteString(line)
		}
	}
	return text.String()
}

// Has says whether a scrape has these lines.
func (h *FleetHost) Has(lines ...string) bool {
	text := h.Scrape("picket_")
	for _, line := range lines {
		if !strings.Contains(text, line+"\n") {
			return false
		}
	}
	return true
}

const CheckQuery = `healthy{node="$(NODE)"}`

// SampleLog has what each host has reported over time: a number, "" for a series that has ended, "silent" for no new samples, or the
// fault "503" or "partial". It is safe for concurrent use.
type SampleLog struct {
	Queries atomic.Int32

	mu      sync.Mutex
	reports []sampleReport // oldest first
}

type sampleReport struct {
	since       time.Time
	host, value string
}

func (l *SampleLog) Report(host, value string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reports = append(l.reports, sampleReport{time.Now(), host, value})
}

func (l *SampleLog) reportAt(host string, at time.Time) sampleReport {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range slices.Backward(l.reports) {
		if r.host == host && !r.since.After(at) {
			return r
		}
	}
	return sampleReport{}
}

func (l *SampleLog) last(host string, at time.Time) (promqltest.Sample, bool) {
	r := l.reportAt(host, at)
	if r.value == "silent" {
		return l.last(host, r.since.Add(-time.Millisecond))
	}
	value, err := strconv.ParseFloat(r.value, 64)
	return promqltest.Sample{At: at, Value: value}, err == nil
}

func (l *SampleLog) fault(host string) promqltest.Fault {
	l.Queries.Add(1)
	value := l.reportAt(host, time.Now()).value
	if value == "503" {
		return promqltest.Fault{Status: http.StatusServiceUnavailable}
	}
	return promqltest.Fault{Partial: value == "partial", Hint: true}
}

// ServePrometheus answers CheckQuery in virtual time, and returns its URL. TestRealWaveCheck in test/e2e uses a real Prometheus.
func (f *Fleet) ServePrometheus(samples *SampleLog) string {
	machine := f.Net.Host("prometheus")
	listener, err := machine.Listen(9090)
	MustSucceed(f.T, err)
	server := &http.Server{Handler: &promqltest.Server{Last: samples.last, Fault: samples.fault}}
	go func() { _ = server.Serve(listener) }()
	f.T.Cleanup(func() { _ = server.Close() })
	return fmt.Sprintf("http://%s:9090", machine.Addr())
}
