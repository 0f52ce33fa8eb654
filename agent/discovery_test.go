package agent_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/model/nodes"
)

// targets is what a host answers Prometheus.
func targets(h *agenttest.FleetHost) string {
	answer := httptest.NewRecorder()
	content := metrics.Content{Members: h.Loop.Fleet.Members, Node: h.Loop.NodeObject}
	metrics.NewServer(content, slog.New(slog.DiscardHandler)).Handler.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/sd", nil))
	if kind := answer.Header().Get("Content-Type"); answer.Code != http.StatusOK || kind != "application/json" {
		h.T.Errorf("%d %s: %s", answer.Code, kind, answer.Body)
	}
	return answer.Body.String()
}

func TestPrometheusFindsEveryHost(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		for _, c := range []struct{ name, address, listen string }{
			{"host-02", "fd00::2", "0.0.0.0:9747"},
			{"host-03", "10.0.0.3", "10.0.0.3:19747"},
			{"host-04", "10.0.0.4", "127.0.0.1:9747"}, // nobody else can scrape it
			{"host-05", "127.0.0.1", "127.0.0.1:29747"},
			{"host-06", "10.0.0.6", "0.0.0.0:9747"},
		} {
			h := f.Prepare(c.name, true)
			h.Config.Address().IP, h.Config.Metrics.Listen = c.address, c.listen
			h.Config.Node.Labels = map[string]string{corev1.LabelTopologyZone: "rack-" + c.name[len(c.name)-1:]}
			f.Hosts = append(f.Hosts, h)
			h.Boot()
		}
		f.Within(time.Minute, "all hosts are ready everywhere", f.AllReady)
		first := `{"targets":["10.0.0.1:9747"],"labels":{"instance":"host-01"}}`
		second := `{"targets":["[fd00::2]:9747"],"labels":{"instance":"host-02","zone":"rack-2"}}`
		third := `{"targets":["10.0.0.3:19747"],"labels":{"instance":"host-03","zone":"rack-3"}}`
		fifth := `{"targets":["127.0.0.1:29747"],"labels":{"instance":"host-05","zone":"rack-5"}}`
		sixth := `{"targets":["10.0.0.6:9747"],"labels":{"instance":"host-06","zone":"rack-6"}}`
		all := "[" + first + "," + second + "," + third + "," + fifth + "," + sixth + "]\n"
		for _, h := range f.Hosts {
			if got := targets(h); got != all {
				t.Errorf("%s answers\n%swant\n%s", h.Config.Node.Name, got, all)
			}
		}

		f.Hosts[1].Kill() // is down
		f.Hosts[2].Kill() // is gone
		f.Hosts[5].Leave()
		f.Within(time.Minute, "the others miss them", func() bool { return f.Hosts[0].NodeReady("host-02") == corev1.ConditionUnknown })
		if err := f.Hosts[0].Delete(nodes.Resource, "", "host-03"); err != nil {
			t.Fatal(err)
		}
		f.Hosts[0].After(time.Minute)
		if got, want := targets(f.Hosts[0]), "["+first+","+second+","+fifth+"]\n"; got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
	})
}

func TestPrometheusFindsDaemons(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		const manifest = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: %s, annotations: {prometheus.io/scrape: "true"}},
  spec: {selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}, annotations: {%s}},
  spec: {containers: [{name: main, image: busybox, ports: [{containerPort: 80, hostPort: %d}]}]}}}}`
		h := f.Hosts[0]
		h.Apply(fmt.Sprintf(manifest, "open", `prometheus.io/scrape: "true"`, 8080))
		h.Apply(fmt.Sprintf(manifest, "closed", `prometheus.io/scrape: "true"`, 0))
		h.Apply(fmt.Sprintf(manifest, "disabled", `prometheus.io/scrape: "false"`, 8081))
		h.Apply(fmt.Sprintf(manifest, "misplaced", "", 8082))
		h.After(time.Minute)
		list := h.Get("/sd/daemons")
		for want, n := range map[string]int{
			`"targets"`: 2, `:8080"]`: 2, `"daemonset":"open"`: 2, `"namespace":"default"`: 2, `"pod":"open-`: 2, `"instance":"host-02"`: 1,
			`"__meta_kubernetes_node_label_kubernetes_io_hostname":"host-02"`: 1,
		} {
			if strings.Count(list, want) != n || !json.Valid([]byte(list)) {
				t.Errorf("want %d times %s in %s", n, want, list)
			}
		}
		if other, none := f.Hosts[1].Get("/sd/daemons?daemonset=open"), h.Get("/sd/daemons?namespace=other"); other != list || none != "[]\n" {
			t.Errorf("the other host lists %s, and another namespace has %s", other, none)
		}
		skipped := strings.Join(strings.Fields(h.Get("/sd/daemons/skipped")), " ")
		if strings.Count(skipped, "reason") != 2 || !strings.Contains(skipped, `"closed", "pods": 2, "reason": "port 80 is reachable only`) ||
			!strings.Contains(skipped, `"misplaced", "pods": 2, "reason": "prometheus.io/scrape is on the DaemonSet`) {
			t.Errorf("skipped are %s", skipped)
		}

		f.Hosts[1].Kill()
		h.After(time.Minute)
		if got := h.Get("/sd/daemons"); got != list {
			t.Errorf("while a host is down: %s", got)
		}
		if err := h.Delete(nodes.Resource, "", "host-02"); err != nil {
			t.Fatal(err)
		}
		h.After(time.Minute)
		if got := h.Get("/sd/daemons"); strings.Contains(got, "host-02") || !strings.Contains(got, "host-01") {
			t.Errorf("after a host was deleted: %s", got)
		}
	})
}

// The labels of a compose service are labels of its pod, except for a value such as a path, which becomes an annotation.
func TestPrometheusFindsDaemonsByTheirLabels(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		const manifest = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: %s, labels: {prometheus.io/scrape: "true"}},
  spec: {selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s, %s}, annotations: {%s}},
  spec: {hostNetwork: %t, containers: [{name: main, image: busybox}]}}}}`
		const labels = `prometheus.io/scrape: "true", prometheus.io/port: "9115"`
		h := f.Hosts[0]
		h.Apply(fmt.Sprintf(manifest, "open", labels, "prometheus.io/path: /stats", true))
		h.Apply(fmt.Sprintf(manifest, "closed", labels, "", false))
		h.Apply(fmt.Sprintf(manifest, "disabled", labels, `prometheus.io/scrape: "false"`, true))
		h.Apply(fmt.Sprintf(manifest, "misplaced", "a: b", "", true))
		h.After(time.Minute)
		list := h.Get("/sd/daemons")
		for want, n := range map[string]int{`"targets"`: 2, `:9115"]`: 2, `"daemonset":"open"`: 2, `"__metrics_path__":"/stats"`: 2, `"node":"host-02"`: 1} {
			if strings.Count(list, want) != n {
				t.Errorf("want %d times %s in %s", n, want, list)
			}
		}
		skipped := strings.Join(strings.Fields(h.Get("/sd/daemons/skipped")), " ")
		for want, n := range map[string]int{
			`"reason"`: 2, `"closed", "pods": 2, "reason": "port 9115 is reachable only`: 1, `"misplaced", "pods": 2, "reason": "prometheus.io/scrape is on`: 1,
		} {
			if strings.Count(skipped, want) != n {
				t.Errorf("want %d times %s in %s", n, want, skipped)
			}
		}
	})
}

// TestPrometheusFindsAHostByItself asks the agent as New makes it, on a host without certificates.
func TestPrometheusFindsAHostByItself(t *testing.T) {
	cfg := agenttest.FleetConfig(t, "host-01")
	_, port, err := net.SplitHostPort(freeAddress(t))
	if err != nil {
		t.Fatal(err)
	}
	cfg.API.PKI, cfg.Metrics.Listen = t.TempDir(), "0.0.0.0:"+port
	answer := httptest.NewRecorder()
	agenttest.Boots(t, cfg, "host-01").MetricsServer.Handler.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/sd", nil))
	if want := ":" + port + `"],"labels":{"instance":"host-01"}}]` + "\n"; !strings.HasSuffix(answer.Body.String(), want) {
		t.Errorf("got %s, want ...%s", answer.Body, want)
	}
}
