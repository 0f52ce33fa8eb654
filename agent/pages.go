package agent

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	toolkit "github.com/prometheus/exporter-toolkit/web"
	"golang.org/x/net/netutil"
	authenticationv1 "k8s.io/api/authentication/v1"

	"github.com/picketd/picket/agent/api"
	pages "github.com/picketd/picket/internal/dashboard"
)

const maxDashboardConnections = 500

// A reverse proxy identifies the user in these headers, as for the Kubernetes API server.
const (
	headerRemoteUser  = "X-Remote-User"
	headerRemoteGroup = "X-Remote-Group"
)

// dashboardServer serves the dashboard, which calls the API in process on behalf of each user.
type dashboardServer struct {
	config DashboardConfig
	node   string
	api    *api.Server
	log    *slog.Logger
}

// serve serves the dashboard until ctx is done. own is the TLS configuration with the host's certificate.
func (d dashboardServer) serve(ctx context.Context, listener net.Listener, own *tls.Config) error {
	config := d.config.WithBrowserCertificate(own)
	handler := pages.New(d.localAPI(d.api.Inside(nil)), d.apiForUser)
	server := &http.Server{
		Handler: handler, TLSConfig: config, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 3 * time.Minute,
		MaxHeaderBytes: 64 << 10, ErrorLog: slog.NewLogLogger(d.log.Handler(), slog.LevelDebug),
	}
	stop := context.AfterFunc(ctx, func() {
		_ = server.Close() // browsers reconnect
		handler.Close()
	})
	defer stop()
	if err := server.ServeTLS(netutil.LimitListener(listener, maxDashboardConnections), "", ""); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("cannot serve the dashboard: %w", err)
	}
	return nil
}

// CheckDashboard returns an error if dashboard.certificate is unusable or has expired. An agent only warns about it, because the file may
// be in the middle of a renewal.
func (c Config) CheckDashboard() error {
	if c.Dashboard.Certificate == "" || c.Dashboard.Key == "" { // Check reports a missing key
		return nil
	}
	return c.Dashboard.checkCertificate()
}

func (c DashboardConfig) loadCertificate() (tls.Certificate, error) {
	certificate, err := tls.LoadX509KeyPair(c.Certificate, c.Key)
	if err != nil {
		err = fmt.Errorf("%w: the files must contain a certificate and its private key in PEM format", err)
	} else if certificate.Leaf.PublicKeyAlgorithm == x509.Ed25519 {
		err = errors.New("browsers do not accept Ed25519 keys: use an ECDSA or RSA key")
	}
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("dashboard.certificate: cannot use %s with dashboard.key %s: %w", c.Certificate, c.Key, err)
	}
	return certificate, nil
}

// checkCertificate returns an error if dashboard.certificate is unusable or has expired. An expired certificate is still served.
func (c DashboardConfig) checkCertificate() error {
	certificate, err := c.loadCertificate()
	if err == nil && time.Now().After(certificate.Leaf.NotAfter) {
		return fmt.Errorf("dashboard.certificate: %s expired on %s: renew it", c.Certificate, certificate.Leaf.NotAfter.Format(time.DateOnly))
	}
	return err
}

func (c DashboardConfig) CertificateError() error {
	if c.Certificate == "" || c.Listen == "" {
		return nil
	}
	return c.checkCertificate()
}

// WithBrowserCertificate serves dashboard.certificate to browsers, which do not accept the host's Ed25519 key. New files need no restart.
func (c DashboardConfig) WithBrowserCertificate(own *tls.Config) *tls.Config {
	if c.Certificate == "" {
		return own
	}
	config := own.Clone()
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		present, err := own.GetConfigForClient(hello)
		if err != nil || slices.Contains(hello.SignatureSchemes, tls.Ed25519) {
			return present, err
		}
		certificate, err := c.loadCertificate()
		if err != nil {
			return nil, err
		}
		present = present.Clone()
		present.GetCertificate, present.Certificates = nil, []tls.Certificate{certificate}
		return present, nil
	}
	return config
}

func (d dashboardServer) localAPI(transport http.RoundTripper) pages.API {
	return pages.API{Base: &url.URL{Scheme: "https", Host: d.node}, RoundTripper: transport}
}

// apiForUser returns the API as the user of the client certificate, or as the user that the reverse proxy identifies. Only admins may
// impersonate users, so the proxy needs an admin's certificate.
func (d dashboardServer) apiForUser(r *http.Request) (pages.API, error) {
	own := d.api.Inside(r)
	if d.config.Proxy == "" || len(r.TLS.VerifiedChains) == 0 || r.TLS.VerifiedChains[0][0].Subject.CommonName != d.config.Proxy {
		return d.localAPI(own), nil
	}
	user := r.Header.Get(headerRemoteUser)
	if user == "" {
		return pages.API{}, &pages.Refusal{Code: http.StatusUnauthorized, Message: "the reverse proxy sent no user name in the header " + headerRemoteUser}
	}
	return d.localAPI(impersonator{own, user, r.Header.Values(headerRemoteGroup)}), nil
}

// impersonator sends requests as kubectl --as does.
type impersonator struct {
	http.RoundTripper
	user   string
	groups []string
}

func (s impersonator) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set(authenticationv1.ImpersonateUserHeader, s.user)
	for _, groups := range s.groups {
		for group := range strings.SplitSeq(groups, ",") {
			r.Header.Add(authenticationv1.ImpersonateGroupHeader, strings.TrimSpace(group))
		}
	}
	return s.RoundTripper.RoundTrip(r)
}

// CheckWebConfig returns why metrics.webConfig cannot be used.
func (c Config) CheckWebConfig() error {
	if err := toolkit.Validate(c.Metrics.WebConfig); err != nil {
		return fmt.Errorf("metrics.webConfig: cannot use %s: %w", c.Metrics.WebConfig, err)
	}
	return nil
}

// ServeMetrics serves the metrics listener until ctx is done, with TLS and passwords if metrics.webConfig configures them.
func (a *Agent) ServeMetrics(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() {
		grace, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if a.MetricsServer.Shutdown(grace) != nil {
			_ = a.MetricsServer.Close()
		}
	})
	defer stop()
	file := &toolkit.FlagConfig{WebConfigFile: &a.Config.Metrics.WebConfig}
	if err := toolkit.Serve(a.MetricsListener, a.MetricsServer, file, a.Log.With("key", "metrics.listen")); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("cannot serve metrics: %w", err)
	}
	return nil
}
