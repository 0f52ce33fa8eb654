package metrics

import (
	"compress/gzip"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

const (
	upText     = "# HELP up Up.\n# TYPE up gauge\nup 1\n"
	visitsText = "# HELP visits Visits.\n# TYPE visits gauge\nvisits 2\n"
)

// Clients that accept gzip get the same text compressed. A client beyond the limit is refused.
func TestAnswers(t *testing.T) {
	hold, held := make(chan struct{}), make(chan struct{}, 1)
	h := Content{}.metricsHandler(newGatherer(func(out sender) {
		out.gauge(newDesc("up", "Up."), 1)
		held <- struct{}{}
		<-hold
	}), 1)
	answers := make(chan *httptest.ResponseRecorder)
	ask := func(encoding string) *httptest.ResponseRecorder {
		request, answer := httptest.NewRequest(http.MethodGet, "/metrics", nil), httptest.NewRecorder()
		request.Header.Set("Accept-Encoding", encoding)
		h.ServeHTTP(answer, request)
		return answer
	}
	go func() { answers <- ask("gzip") }()
	<-held
	if second := ask(""); second.Code != http.StatusServiceUnavailable {
		t.Errorf("a second one gets %d", second.Code)
	}
	close(hold)
	first := <-answers
	text, err := gzip.NewReader(first.Body)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(text); err != nil || string(got) != upText || first.Header().Get("Content-Encoding") != "gzip" {
		t.Errorf("%q, %v, %v", got, err, first.Header())
	}
	if plain := ask(""); plain.Body.String() != upText || !strings.HasPrefix(plain.Header().Get("Content-Type"), "text/plain; version=0.0.4; charset=utf-8") {
		t.Errorf("%q %v", plain.Body, plain.Header())
	}
}

// A client chooses the format, the encoding and the metrics.
func TestNegotiatedAnswers(t *testing.T) {
	h := Content{}.metricsHandler(newGatherer(func(out sender) {
		out.gauge(newDesc("up", "Up."), 1)
		out.gauge(newDesc("visits", "Visits."), 2)
	}), 1)
	const (
		text     = "text/plain"
		protobuf = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited"
		all      = upText + visitsText
	)
	for name, c := range map[string]struct {
		query, accept, encoding string
		kind, body              string
	}{
		"Prometheus 2": {"", "application/openmetrics-text;version=1.0.0;q=0.5,application/openmetrics-text;version=0.0.1;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2", "", text, all},
		"Prometheus 3": {"", "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,application/openmetrics-text;version=0.0.1;q=0.5," +
			"text/plain;version=1.0.0;escaping=allow-utf-8;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2", "", text, all},
		"anything":  {"", "*/*", "", text, all},
		"one name":  {"?name[]=up", "", "", text, upText},
		"two names": {"?name[]=visits&name[]=up", "", "", text, all},
		"no gzip":   {"", "", "gzip;q=0", text, all},
		"protobuf":  {"?name[]=up", protobuf, "", "application/vnd.google.protobuf", "\x18\n\x02up\x12\x03Up.\x18\x01\"\x0b\x12\t\t\x00\x00\x00\x00\x00\x00\xf0?"},
	} {
		request, answer := httptest.NewRequest(http.MethodGet, "/metrics"+c.query, nil), httptest.NewRecorder()
		request.Header.Set("Accept", c.accept)
		request.Header.Set("Accept-Encoding", c.encoding)
		h.ServeHTTP(answer, request)
		kind, _, _ := strings.Cut(answer.Header().Get("Content-Type"), ";")
		if kind != c.kind || answer.Header().Get("Content-Encoding") != "" || answer.Body.String() != c.body {
			t.Errorf("%s: %v\n%q", name, answer.Header(), answer.Body)
		}
	}
}

func TestMissingMetricsAreLogged(t *testing.T) {
	h := newTestHost()
	h.ManifestErrors = map[string]int{"\xff": 1, "\xfe": 1} // the same series twice
	c, _ := h.content()
	var log strings.Builder
	response := httptest.NewRecorder()
	NewServer(c, slog.New(slog.NewTextHandler(&log, nil))).Handler.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	if response.Code != http.StatusOK || !strings.Contains(log.String(), "level=WARN") || !strings.Contains(log.String(), "picket_manifest_errors") {
		t.Errorf("status %d, and the log has %q", response.Code, &log)
	}
}
