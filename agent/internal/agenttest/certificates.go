package agenttest

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

// ChangeAuthority gives a running fleet another authority as the manual says: hosts trust both, then get new certificates, then trust the
// new one alone. A host that is down gets nothing; between is called after each step.
func (f *Fleet) ChangeAuthority(between func(step int)) {
	f.T.Helper()
	next, err := pki.NewAuthority("picket", time.Now())
	if err != nil {
		f.T.Fatal(err)
	}
	both := append(f.Authority.TrustedPEM(), next.TrustedPEM()...)
	for i, step := range []struct {
		by *pki.Authority
		ca []byte
	}{{f.Authority, both}, {next, both}, {next, next.TrustedPEM()}} {
		for _, h := range f.Up() {
			p, err := step.by.IssueHost(pki.Host{Node: h.Config.Node.Name, Door: h.Config.Node.Name != "plain"}, time.Now())
			if err == nil {
				err = pki.HostKit{CA: step.ca, Pair: p}.Write(h.Config.API.PKI, true)
			}
			if err != nil {
				f.T.Fatal(err)
			}
			time.Sleep(5 * time.Second)
		}
		time.Sleep(30 * time.Second)
		if between != nil {
			between(i)
		}
	}
	f.Authority = next
}

func (h *FleetHost) PKIFile(name string) string { return filepath.Join(h.Config.API.PKI, name) }

// ShortLifetime is the validity of certificates that are due in a quarter of an hour: they are valid since an hour ago.
const ShortLifetime = 30 * time.Minute

func (h *FleetHost) CertifyFor(validity time.Duration) {
	h.T.Helper()
	pair, err := h.Fleet.Authority.IssueHost(pki.Host{Node: h.Config.Node.Name, Door: true, Validity: validity}, time.Now())
	if err == nil {
		err = pki.HostKit{CA: h.Fleet.Authority.TrustedPEM(), Pair: pair}.Write(h.Config.API.PKI, true)
	}
	if err != nil {
		h.T.Fatal(err)
	}
}

func (h *FleetHost) Leaf() *x509.Certificate { return h.Trust.Identity().Certificate.Leaf }

// Certify gives a host a certificate of an authority; others are trusted beside it. Without an authority it has none.
func Certify(t *testing.T, cfg agent.Config, authority *pki.Authority, others ...*pki.Authority) {
	t.Helper()
	if authority == nil {
		if err := os.RemoveAll(cfg.API.PKI); err != nil {
			t.Fatal(err)
		}
		return
	}
	pair, err := authority.IssueHost(pki.Host{Node: cfg.Node.Name, Door: true}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	ca := authority.CertificatePEM()
	for _, o := range others {
		ca = append(ca, o.CertificatePEM()...)
	}
	if err := (pki.HostKit{CA: ca, Pair: pair}).Write(cfg.API.PKI, true); err != nil {
		t.Fatal(err)
	}
}

// NewAuthority returns the certificate authority of a new fleet named prod.
func NewAuthority(t *testing.T) *pki.Authority {
	t.Helper()
	a, _, err := pki.InitFleet(t.TempDir(), "prod", fleetlevel.Known, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// Caller is a user with a certificate, on a machine that is in no fleet.
type Caller struct {
	F    *Fleet
	Cert *x509.Certificate
	HTTP *http.Client
	// Header is added to all requests.
	Header http.Header
}

func (f *Fleet) Caller(u pki.User) *Caller {
	f.T.Helper()
	pair, err := f.Authority.IssueUser(u, time.Now())
	if err != nil {
		f.T.Fatal(err)
	}
	cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		f.T.Fatal(err)
	}
	return f.CallerWith(cert)
}

func (f *Fleet) CallerWith(cert tls.Certificate) *Caller {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(f.Authority.TrustedPEM())
	transport := &http.Transport{
		DialContext: f.Net.Host("laptop").Dial, ForceAttemptHTTP2: true,
		TLSClientConfig: &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: pool, ServerName: "localhost"},
	}
	f.T.Cleanup(transport.CloseIdleConnections)
	return &Caller{F: f, Cert: cert.Leaf, HTTP: &http.Client{Transport: transport}}
}

func (p *Caller) Opens(h *FleetHost, method, path string) *http.Response {
	p.F.T.Helper()
	r, err := http.NewRequestWithContext(p.F.T.Context(), method, fmt.Sprintf("https://%s:9746%s", h.Machine.Addr(), path), http.NoBody)
	if err != nil {
		p.F.T.Fatal(err)
	}
	maps.Copy(r.Header, p.Header)
	res, err := p.HTTP.Do(r)
	if err != nil {
		p.F.T.Fatalf("%s %s: %v", method, path, err)
	}
	return res
}
