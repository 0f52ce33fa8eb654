package agent_test

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
)

const daemonsWithQueries = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: private},
  spec: {selector: {matchLabels: {app: private}}, template: {metadata: {labels: {app: private},
    annotations: {prometheus.io/scrape: "true", prometheus.io/path: "/metrics?token=hunter2"}},
  spec: {containers: [{name: main, image: busybox, ports: [{containerPort: 80, hostPort: 8080}]}]}}}}
---
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: public},
  spec: {selector: {matchLabels: {app: public}}, template: {metadata: {labels: {app: public},
    annotations: {prometheus.io/scrape: "true", prometheus.io/path: "/metrics?format=prometheus"}},
  spec: {containers: [{name: main, image: busybox, ports: [{containerPort: 80, hostPort: 8081}]}]}}}}`

func TestOnlyAClientWithALoginGetsTheTokenOfATarget(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		webConfig := filepath.Join(t.TempDir(), "web.yaml")
		agenttest.MustSucceed(t, os.WriteFile(webConfig, nil, 0o600))
		h.Stop()
		h.Config.Metrics.WebConfig = webConfig
		h.Boot()
		for manifest := range strings.SplitSeq(daemonsWithQueries, "---") {
			h.Apply(manifest)
		}
		h.After(time.Minute)

		// The server has checked a password or a certificate before the handler gets the request.
		expect := func(client string, prepare func(*http.Request), getsToken bool) {
			t.Helper()
			request := httptest.NewRequest(http.MethodGet, "/sd/daemons", nil)
			prepare(request)
			response := httptest.NewRecorder()
			h.Agent().MetricsHandler.ServeHTTP(response, request)

			list := response.Body.String()
			if strings.Contains(list, "hunter2") != getsToken || !strings.Contains(list, `"__param_format":"prometheus"`) {
				t.Errorf("%s gets %s", client, list)
			}

			h.After(15 * time.Second)
			report := h.Loop.Node.Report.Problems["ScrapeTargetsWithheld"].Message
			isReported := strings.Contains(report, "default/private") && strings.Contains(report, "metrics.webConfig")
			if isReported == getsToken {
				t.Errorf("after %s the host reports %q", client, report)
			}
		}
		withPassword := func(r *http.Request) { r.SetBasicAuth("prometheus", "any") }

		expect("an anonymous client", func(*http.Request) {}, false)
		expect("a client with a password that nobody verifies", withPassword, false)
		expect("a client with only TLS", func(r *http.Request) { r.TLS = &tls.ConnectionState{} }, false)
		expect("a client with a certificate", func(r *http.Request) {
			r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{}}}}
		}, true)

		skipped := h.Get("/sd/daemons/skipped")
		if strings.Contains(skipped, "hunter2") || !strings.Contains(skipped, "metrics.webConfig") {
			t.Errorf("skipped are %s", skipped)
		}
		h.After(6 * time.Minute)
		if problem, ok := h.Loop.Node.Report.Problems["ScrapeTargetsWithheld"]; ok {
			t.Errorf("long after the last request, the host reports %q", problem.Message)
		}

		agenttest.MustSucceed(t, os.WriteFile(webConfig, []byte("basic_auth_users: {prometheus: hash}"), 0o600))
		expect("a user of the file", withPassword, true)
	})
}
