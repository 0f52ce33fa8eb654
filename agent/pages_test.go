package agent_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

// The dashboard knows its users by their certificates, or from the reverse proxy that has one itself.
func TestPages(t *testing.T) {
	cfg := agenttest.FleetConfig(t, "host-01")
	cfg.Cluster.Bind, cfg.API.Listen, cfg.Metrics.Listen = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.Dashboard = agent.DashboardConfig{Listen: "127.0.0.1:0", Proxy: "sso"}
	now := time.Now()
	authority, _, err := pki.InitFleet(t.TempDir(), "prod", fleetlevel.Known, now)
	if err != nil {
		t.Fatal(err)
	}
	host, err := authority.IssueHost(pki.Host{Node: "host-01", Door: true}, now)
	if err == nil {
		err = pki.HostKit{CA: authority.TrustedPEM(), Pair: host}.Write(cfg.API.PKI, true)
	}
	if err != nil {
		t.Fatal(err)
	}
	cfg.FillIn("host-01", func(path string) bool { _, err := os.Stat(path); return err == nil })
	a, err := agent.NewOn(cfg, agenttest.WithAddress(agenttest.WithoutContainerd(), "127.0.0.1"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended, ready := make(chan error, 1), make(chan struct{})
	go func() { ended <- a.Run(ctx, func() { close(ready) }) }()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	<-ready

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority.TrustedPEM())
	ask := func(user string, role pki.Role, path string, headers ...string) *http.Response {
		t.Helper()
		config := &tls.Config{RootCAs: roots, ServerName: "localhost"}
		if user != "" {
			pair, err := authority.IssueUser(pki.User{Name: user, Role: role}, now)
			if err != nil {
				t.Fatal(err)
			}
			certificate, err := tls.X509KeyPair(pair.Cert, pair.Key)
			if err != nil {
				t.Fatal(err)
			}
			config.Certificates = []tls.Certificate{certificate}
		}
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+a.DashboardListener.Addr().String()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(headers); i += 2 {
			r.Header.Set(headers[i], headers[i+1])
		}
		transport := &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}
		response, err := transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { response.Body.Close() })
		return response
	}
	for _, tt := range []struct {
		name, user string
		role       pki.Role
		headers    []string
		code       int
		says       string
	}{
		{"a viewer", "ann", pki.Viewer, nil, 200, `"username":"ann","groups":["picket:viewers"`},
		{"nobody", "", "", nil, 401, "a client certificate of this fleet is required"},
		{"through the proxy", "sso", pki.Admin, []string{"X-Remote-User", "bob", "X-Remote-Group", "staff, picket:operators"}, 200, `"username":"bob","groups":["picket:operators"`},
		{"the proxy names nobody", "sso", pki.Admin, nil, 401, "the reverse proxy sent no user name in the header X-Remote-User"},
		{"a proxy that may not", "sso", pki.Viewer, []string{"X-Remote-User", "bob"}, 403, `cannot impersonate`},
		{"a user who says to be another one", "ann", pki.Viewer, []string{"X-Remote-User", "bob", "Impersonate-User", "bob"}, 200, `"username":"ann"`},
	} {
		response := ask(tt.user, tt.role, "/data/me", tt.headers...)
		text, err := io.ReadAll(response.Body)
		if response.StatusCode != tt.code || !strings.Contains(string(text), tt.says) || err != nil {
			t.Errorf("%s: %d %s %v, want %d %s", tt.name, response.StatusCode, text, err, tt.code, tt.says)
		}
	}
	if code := ask("", "", "/data/live").StatusCode; code != http.StatusUnauthorized {
		t.Errorf("nobody gets the picture of the fleet: %d", code)
	}
	for lines := bufio.NewScanner(ask("ann", pki.Viewer, "/data/live").Body); lines.Scan(); {
		if picture, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
			if !strings.Contains(picture, `"hosts":["host-01"]`) {
				t.Errorf("the first picture is %s", picture)
			}
			break
		}
	}
}

// An agent runs without a certificate for browsers. It warns once of each thing that is wrong with it, and uses a good one without a restart.
func TestBadCertificateForBrowsers(t *testing.T) {
	cfg, dir := agenttest.FleetConfig(t, "host-01"), t.TempDir()
	cfg.Dashboard = agent.DashboardConfig{Listen: "127.0.0.1:0", Certificate: filepath.Join(dir, "dashboard.crt"), Key: filepath.Join(dir, "dashboard.key")}
	agenttest.Boots(t, cfg, "host-01")

	own := &tls.Config{}
	config := cfg.Dashboard.WithBrowserCertificate(&tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return own, nil }})
	browser := &tls.ClientHelloInfo{SignatureSchemes: []tls.SignatureScheme{tls.ECDSAWithP256AndSHA256}}
	refuses := func(want string) {
		t.Helper()
		for range 3 {
			if _, err := config.GetConfigForClient(browser); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %s", err, want)
			}
		}
		if text := nodes.MessageOf(cfg.Dashboard.CertificateError()); !strings.Contains(text, want) || !strings.Contains(text, cfg.Dashboard.Certificate) || !strings.Contains(text, cfg.Dashboard.Key) {
			t.Errorf("the condition is %q", text)
		}
	}
	write := func(browser bool, at time.Time) {
		t.Helper()
		authority, err := pki.NewAuthority("prod", at)
		if err != nil {
			t.Fatal(err)
		}
		pair, err := authority.IssueUser(pki.User{Name: "host-01", Role: pki.Viewer, Browser: browser}, at)
		if err = errors.Join(err, os.WriteFile(cfg.Dashboard.Certificate, pair.Cert, 0o600), os.WriteFile(cfg.Dashboard.Key, pair.Key, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	refuses("must contain a certificate and its private key")
	write(false, time.Now())
	refuses("browsers do not accept Ed25519 keys: use an ECDSA or RSA key")
	serves := func(valid bool) {
		t.Helper()
		for range 3 {
			if present, err := config.GetConfigForClient(browser); err != nil || len(present.Certificates) != 1 {
				t.Error(err)
			}
		}
		if err := cfg.Dashboard.CertificateError(); (err == nil) != valid {
			t.Errorf("the condition is %v", err)
		}
	}
	write(true, time.Now())
	serves(true)
	if err := cfg.CheckDashboard(); err != nil {
		t.Error(err)
	}
	write(true, time.Now().AddDate(-20, 0, 0))
	serves(false)
	if err := cfg.CheckDashboard(); err == nil || !strings.Contains(err.Error(), cfg.Dashboard.Certificate+" expired on ") {
		t.Error(err)
	}
}
