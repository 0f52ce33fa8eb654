package agent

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

	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/model/nodes"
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

func TestPrometheusFindsDaemons(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		const manifest = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: %s, annotations: {prometheus.io/scrape: "true"}},
  spec: {selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}, annotations: {%s}},
  spec: {containers: [{name: main, image: busybox, ports: [{containerPort: 80, hostPort: %d}]}]}}}}`
		h := f.hosts[0]
		h.apply(fmt.Sprintf(manifest, "open", `prometheus.io/scrape: "true"`, 8080))
		h.apply(fmt.Sprintf(manifest, "closed", `prometheus.io/scrape: "true"`, 0))
		h.apply(fmt.Sprintf(manifest, "disabled", `prometheus.io/scrape: "false"`, 8081))
		h.apply(fmt.Sprintf(manifest, "misplaced", "", 8082))
		h.after(time.Minute)
		list := h.get("/sd/daemons")
		for want, n := range map[string]int{
			`"targets"`: 2, `:8080"]`: 2, `"daemonset":"open"`: 2, `"namespace":"default"`: 2, `"pod":"open-`: 2, `"instance":"host-02"`: 1,
			`"__meta_kubernetes_node_label_kubernetes_io_hostname":"host-02"`: 1,
		} {
			if strings.Count(list, want) != n || !json.Valid([]byte(list)) {
				t.Errorf("want %d times %s in %s", n, want, list)
			}
		}
		if other, none := f.hosts[1].get("/sd/daemons?daemonset=open"), h.get("/sd/daemons?namespace=other"); other != list || none != "[]\n" {
			t.Errorf("the other host lists %s, and another namespace has %s", other, none)
		}
		skipped := strings.Join(strings.Fields(h.get("/sd/daemons/skipped")), " ")
		if strings.Count(skipped, "reason") != 2 || !strings.Contains(skipped, `"closed", "pods": 2, "reason": "port 80 is reachable only`) ||
			!strings.Contains(skipped, `"misplaced", "pods": 2, "reason": "prometheus.io/scrape is on the DaemonSet`) {
			t.Errorf("skipped are %s", skipped)
		}

		f.hosts[1].kill()
		h.after(time.Minute)
		if got := h.get("/sd/daemons"); got != list {
			t.Errorf("while a host is down: %s", got)
		}
		if err := h.delete(nodes.Resource, "", "host-02"); err != nil {
			t.Fatal(err)
		}
		h.after(time.Minute)
		if got := h.get("/sd/daemons"); strings.Contains(got, "host-02") || !strings.Contains(got, "host-01") {
			t.Errorf("after a host was deleted: %s", got)
		}
	})
}

// The labels of a compose service are labels of its pod, except for a value such as a path, which becomes an annotation.
func TestPrometheusFindsDaemonsByTheirLabels(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		const manifest = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: %s, labels: {prometheus.io/scrape: "true"}},
  spec: {selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s, %s}, annotations: {%s}},
  spec: {hostNetwork: %t, containers: [{name: main, image: busybox}]}}}}`
		const labels = `prometheus.io/scrape: "true", prometheus.io/port: "9115"`
		h := f.hosts[0]
		h.apply(fmt.Sprintf(manifest, "open", labels, "prometheus.io/path: /stats", true))
		h.apply(fmt.Sprintf(manifest, "closed", labels, "", false))
		h.apply(fmt.Sprintf(manifest, "disabled", labels, `prometheus.io/scrape: "false"`, true))
		h.apply(fmt.Sprintf(manifest, "misplaced", "a: b", "", true))
		h.after(time.Minute)
		list := h.get("/sd/daemons")
		for want, n := range map[string]int{`"targets"`: 2, `:9115"]`: 2, `"daemonset":"open"`: 2, `"__metrics_path__":"/stats"`: 2, `"node":"host-02"`: 1} {
			if strings.Count(list, want) != n {
				t.Errorf("want %d times %s in %s", n, want, list)
			}
		}
		skipped := strings.Join(strings.Fields(h.get("/sd/daemons/skipped")), " ")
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
