package metrics

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/picketd/picket/internal/testkit/simtest"
)

// ask sends one request to the mux as if from remote.
func ask(h http.Handler, method, path, remote string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, path, nil)
	r.RemoteAddr = remote
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func passes(context.Context) error { return nil }

func fails(text string) func(context.Context) error {
	return func(context.Context) error { return errors.New(text) }
}

func testMux(live, ready []Check) http.Handler {
	c, _ := newTestHost().content()
	c.Live, c.Ready = live, ready
	return newHealthMux(c)
}

func TestHealthAndReadiness(t *testing.T) {
	for _, c := range []struct {
		name   string
		path   string
		live   []Check
		ready  []Check
		code   int
		answer string
	}{
		{"alive", "/healthz", []Check{{"loop", passes}}, []Check{{"store", fails("no")}}, 200, "[+]loop ok\nhealthz check passed\n"},
		{"not alive", "/healthz", []Check{{"loop", fails("stuck")}}, nil, 500, "[-]loop failed: stuck\nhealthz check failed\n"},
		{
			"ready", "/readyz?verbose",
			[]Check{{"loop", fails("stuck")}},
			[]Check{{"containerd", passes}, {"store", passes}},
			200,
			"[+]containerd ok\n[+]store ok\nreadyz check passed\n",
		},
		{
			"not ready: every check is listed", "/readyz", nil,
			[]Check{{"containerd", fails("cannot connect:\n\tno such file")}, {"store", passes}, {"plan", fails("not yet")}},
			500,
			"[-]containerd failed: cannot connect: no such file\n[+]store ok\n[-]plan failed: not yet\nreadyz check failed\n",
		},
		{"nothing to check", "/readyz", nil, nil, 200, "readyz check passed\n"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := ask(testMux(c.live, c.ready), http.MethodGet, c.path, "192.0.2.1:1234")
			if w.Code != c.code || w.Body.String() != c.answer {
				t.Errorf("got %d %q, want %d %q", w.Code, w.Body, c.code, c.answer)
			}
			if w.Header().Get("Cache-Control") != "no-store" {
				t.Error("the answer may be cached")
			}
		})
	}
	if w := ask(testMux(nil, nil), http.MethodPost, "/healthz", "192.0.2.1:1234"); w.Code != http.StatusMethodNotAllowed {
		t.Errorf("POST: got %d", w.Code)
	}
}

// TestHangingCheckFails: the check waits for ever, the answer does not.
func TestHangingCheckFails(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		hangs := func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}
		began := time.Now()
		w := ask(newHealthHandler("readyz", []Check{{"containerd", hangs}}), http.MethodGet, "/readyz", "127.0.0.1:1")
		if want := "[-]containerd failed: context deadline exceeded\nreadyz check failed\n"; w.Code != 500 || w.Body.String() != want {
			t.Errorf("got %d %q, want %q", w.Code, w.Body, want)
		}
		if took := time.Since(began); took != CheckTimeout { // of virtual time
			t.Errorf("the answer took %v", took)
		}
	})
}

func TestTurnedWithin(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	for ago, want := range map[time.Duration]string{
		0: "", 30 * time.Second: "", -time.Hour: "",
		31 * time.Second: "the agent's main loop has been stalled for 31s, which is longer than 30s",
	} {
		check := LoopCheck(30*time.Second, func() time.Time { return now.Add(-ago) }, func() time.Time { return now })
		err := check.Check(context.Background())
		if (err == nil) != (want == "") || (err != nil && err.Error() != want) {
			t.Errorf("%v ago: got %v, want %q", ago, err, want)
		}
	}
}

func TestMetricsAreServed(t *testing.T) {
	mux := testMux(nil, nil)
	w := ask(mux, http.MethodGet, "/metrics", "192.0.2.1:1234")
	if w.Code != 200 || !strings.Contains(w.Body.String(), "kube_daemonset_status_number_ready{") || !strings.Contains(w.Body.String(), "picket_build_info{") {
		t.Errorf("got %d: %.200s", w.Code, w.Body)
	}
	h := newTestHost()
	h.ManifestErrors = map[string]int{"\xff": 1, "\xfe": 1} // one series twice: an error of the scrape
	c, _ := h.content()
	w = ask(newHealthMux(c), http.MethodGet, "/metrics", "192.0.2.1:1234")
	if w.Code != 200 || !strings.Contains(w.Body.String(), "kube_daemonset_status_number_ready{") {
		t.Errorf("one bad series spoils the rest: %d: %.200s", w.Code, w.Body)
	}
	for _, path := range []string{"/", "/debug/pprof/", "/debug/pprof/goroutine"} {
		if w := ask(mux, http.MethodGet, path, "127.0.0.1:1234"); w.Code != http.StatusNotFound {
			t.Errorf("%s: got %d", path, w.Code)
		}
	}
}

// Scrapers that ask and never read give their places back.
func TestScrapersThatDoNotRead(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		reg := prometheus.NewRegistry()
		for i := range 200 { // more than what is written at once
			reg.MustRegister(prometheus.NewGauge(prometheus.GaugeOpts{Name: fmt.Sprintf("picket_test_%d", i), Help: strings.Repeat("x", 100)}))
		}
		served := pipes{accepted: make(chan net.Conn)}
		c, _ := testHost{}.content()
		c.Metrics = reg
		server := NewServer(c, slog.New(slog.DiscardHandler))
		go func() { _ = server.Serve(served) }()
		scrape := func() net.Conn {
			ours, theirs := net.Pipe()
			served.accepted <- theirs
			if _, err := fmt.Fprint(ours, "GET /metrics HTTP/1.1\r\nHost: host-01\r\n\r\n"); err != nil {
				t.Fatal(err)
			}
			return ours
		}
		for range scrapesInFlight {
			defer scrape().Close()
		}
		synctest.Wait()
		time.Sleep(2 * healthTimeout)
		last := scrape()
		answer, err := http.ReadResponse(bufio.NewReader(last), nil)
		if err != nil {
			t.Fatal(err)
		}
		if answer.StatusCode != http.StatusOK {
			t.Errorf("the next one gets %s", answer.Status)
		}
		if err := errors.Join(last.Close(), server.Close()); err != nil {
			t.Error(err)
		}
	})
}

// pipes is a listener of connections without a buffer.
type pipes struct{ accepted chan net.Conn }

func (p pipes) Accept() (net.Conn, error) {
	if c, ok := <-p.accepted; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (p pipes) Close() error   { close(p.accepted); return nil }
func (p pipes) Addr() net.Addr { return &net.UnixAddr{} }
