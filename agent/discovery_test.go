package agent

import (
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/nodes"
)

// targets is what a host answers Prometheus.
func (h *fleetHost) targets() string {
	answer := httptest.NewRecorder()
	content := metrics.Content{Members: h.loop.Fleet.Members, Node: h.loop.NodeObject}
	metrics.NewServer(content, slog.New(slog.DiscardHandler)).Handler.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/sd", nil))
	if kind := answer.Header().Get("Content-Type"); answer.Code != http.StatusOK || kind != "application/json" {
		h.t.Errorf("%d %s: %s", answer.Code, kind, answer.Body)
	}
	return answer.Body.String()
}

func TestPrometheusFindsEveryHost(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		for _, c := range []struct{ name, address, listen string }{
			{"host-02", "fd00::2", "0.0.0.0:9747"},
			{"host-03", "10.0.0.3", "10.0.0.3:19747"},
			{"host-04", "10.0.0.4", "127.0.0.1:9747"}, // nobody else can scrape it
			{"host-05", "127.0.0.1", "127.0.0.1:29747"},
			{"host-06", "10.0.0.6", "0.0.0.0:9747"},
		} {
			h := f.prepare(c.name, true)
			h.cfg.address.ip, h.cfg.Metrics.Listen = c.address, c.listen
			h.cfg.Node.Labels = map[string]string{corev1.LabelTopologyZone: "rack-" + c.name[len(c.name)-1:]}
			f.hosts = append(f.hosts, h)
			h.boot()
		}
		f.within(time.Minute, "all hosts are ready everywhere", f.allReady)
		first := `{"targets":["10.0.0.1:9747"],"labels":{"instance":"host-01"}}`
		second := `{"targets":["[fd00::2]:9747"],"labels":{"instance":"host-02","zone":"rack-2"}}`
		third := `{"targets":["10.0.0.3:19747"],"labels":{"instance":"host-03","zone":"rack-3"}}`
		fifth := `{"targets":["127.0.0.1:29747"],"labels":{"instance":"host-05","zone":"rack-5"}}`
		sixth := `{"targets":["10.0.0.6:9747"],"labels":{"instance":"host-06","zone":"rack-6"}}`
		all := "[" + first + "," + second + "," + third + "," + fifth + "," + sixth + "]\n"
		for _, h := range f.hosts {
			if got := h.targets(); got != all {
				t.Errorf("%s answers\n%swant\n%s", h.cfg.Node.Name, got, all)
			}
		}

		f.hosts[1].kill() // is down
		f.hosts[2].kill() // is gone
		f.hosts[5].leave()
		f.within(time.Minute, "the others miss them", func() bool { return f.hosts[0].nodeReady("host-02") == corev1.ConditionUnknown })
		if err := f.hosts[0].delete(nodes.Resource, "", "host-03"); err != nil {
			t.Fatal(err)
		}
		f.hosts[0].after(time.Minute)
		if got, want := f.hosts[0].targets(), "["+first+","+second+","+fifth+"]\n"; got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
	})
}

// TestPrometheusFindsAHostByItself asks the agent as New makes it, on a host without certificates.
func TestPrometheusFindsAHostByItself(t *testing.T) {
	cfg := fleetConfig(t, "host-01")
	_, port, err := net.SplitHostPort(freeAddress(t))
	if err != nil {
		t.Fatal(err)
	}
	cfg.API.PKI, cfg.Metrics.Listen = t.TempDir(), "0.0.0.0:"+port
	answer := httptest.NewRecorder()
	boots(t, cfg, "host-01").metricsServer.Handler.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/sd", nil))
	if want := ":" + port + `"],"labels":{"instance":"host-01"}}]` + "\n"; !strings.HasSuffix(answer.Body.String(), want) {
		t.Errorf("got %s, want ...%s", answer.Body, want)
	}
}
