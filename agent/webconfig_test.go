package agent_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/crypto/bcrypt"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/pki"
)

// The host's own certificates do for the metrics, and a password that changes needs no restart. Health checks need the same credentials.
func TestMetricsBehindTLSAndAPassword(t *testing.T) {
	cfg := agenttest.FleetConfig(t, "host-01")
	cfg.Metrics.WebConfig = filepath.Join(filepath.Dir(cfg.API.PKI), "web.yaml")
	password := func(text string) {
		hash, err := bcrypt.GenerateFromPassword([]byte(text), bcrypt.MinCost)
		if err != nil {
			t.Fatal(err)
		}
		file := fmt.Sprintf(`tls_server_config: {cert_file: pki/host.crt, key_file: pki/host.key, client_ca_file: pki/ca.crt, client_auth_type: RequireAndVerifyClientCert}
basic_auth_users: {prometheus: %s}
`, hash)
		if err := os.WriteFile(cfg.Metrics.WebConfig, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	password("first")
	if err := cfg.CheckWebConfig(); err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	empty := metrics.Content{
		Metrics: prometheus.NewRegistry(), Node: func(string) *corev1.Node { return nil },
		Kubernetes: metrics.Kubernetes{
			Pods: func() []*corev1.Pod { return nil }, DaemonSets: func() []*appsv1.DaemonSet { return nil }, Waves: func() []metrics.Wave { return nil },
			Jobs: func() []*batchv1.Job { return nil }, Reboots: new(nodes.Reboots).All,
		},
	}
	a := &agent.Agent{Config: cfg, Log: log, MetricsListener: listener, MetricsServer: metrics.NewServer(empty, log)}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- a.ServeMetrics(ctx) }()
	defer func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()

	certificate, err := tls.LoadX509KeyPair(filepath.Join(cfg.API.PKI, pki.FileHost), filepath.Join(cfg.API.PKI, pki.FileHostKey))
	if err != nil {
		t.Fatal(err)
	}
	authority, err := os.ReadFile(filepath.Join(cfg.API.PKI, pki.FileCA))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	get := func(path, password string, certificates ...tls.Certificate) int {
		transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "host-01", Certificates: certificates}, DisableKeepAlives: true}
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+listener.Addr().String()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.SetBasicAuth("prometheus", password)
		answer, err := transport.RoundTrip(r)
		if err != nil {
			return 0
		}
		answer.Body.Close()
		return answer.StatusCode
	}
	for _, path := range []string{"/metrics", "/healthz"} {
		if none, wrong, right := get(path, "first"), get(path, "other", certificate), get(path, "first", certificate); none != 0 || wrong != 401 || right != 200 {
			t.Errorf("%s: %d without a certificate, %d with a wrong password, %d with both", path, none, wrong, right)
		}
	}
	password("second")
	if before, now := get("/metrics", "first", certificate), get("/metrics", "second", certificate); before != 401 || now != 200 {
		t.Errorf("after a change: %d with the old password, %d with the new one", before, now)
	}
}
