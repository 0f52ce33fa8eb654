package apitest

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/cache"
)

// Organizations of the roles.
const (
	Viewers   = "picket:viewers"
	Operators = "picket:operators"
	Admins    = "picket:admins"
	Hosts     = "picket:hosts"
	Doors     = "picket:doors"
)

// Host is a running API server.
type Host struct {
	Cache   *cache.Cache
	Backend *Backend
	// URL is the address of the TLS listener. Socket is the path of the unix socket.
	URL    string
	Socket string

	server    *api.Server
	authority *Authority
	cancel    context.CancelFunc
	done      chan error
}

// Start serves an empty cache on a loopback port and a unix socket until the test ends.
func Start(t testing.TB, configure ...func(*api.Options)) *Host {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return StartOn(t, listener, NewAuthority(t), api.NewCache(Versions(1)), configure...)
}

// StartOn serves a cache on a listener with an existing CA, to simulate a second agent or a restart.
func StartOn(t testing.TB, listener net.Listener, ca *Authority, cache *cache.Cache, configure ...func(*api.Options)) *Host {
	t.Helper()
	h := &Host{
		Cache: cache, Backend: &Backend{Cache: cache}, URL: "https://" + listener.Addr().String(), authority: ca,
		Socket: filepath.Join(t.TempDir(), "picket.sock"), done: make(chan error, 1),
	}
	options := api.Options{
		Cache: cache, Backend: h.Backend, NodeName: "host-01", Version: "v0.1.0-test",
		TLSConfig: ca.ServerTLS(t), Levels: finishedUpgrade{},
	}
	for _, c := range configure {
		c(&options)
	}
	server, err := api.New(options)
	if err != nil {
		t.Fatal(err)
	}
	h.server = server
	socket, err := api.ListenSocket(h.Socket)
	if err != nil {
		t.Fatal(err)
	}
	var ctx context.Context
	ctx, h.cancel = context.WithCancel(context.Background())
	go func() { h.done <- server.Serve(ctx, listener, socket) }()
	t.Cleanup(func() { h.Stop(t) })
	return h
}

// ServePods serves the API for pods on a loopback port until the test ends, and returns its URL. The proxy of the Node answers with the
// last element of the path.
func (h *Host) ServePods(t testing.TB) string {
	t.Helper()
	kubelet := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, path.Base(r.URL.Path)) })
	return h.serveTokens(t, func(ctx context.Context, l net.Listener, config *tls.Config) error {
		return h.server.ServePods(ctx, l, config, kubelet)
	})
}

// ServeKubelet is like ServePods, for the kubelet's read API.
func (h *Host) ServeKubelet(t testing.TB, content http.Handler) string {
	t.Helper()
	return h.serveTokens(t, func(ctx context.Context, l net.Listener, config *tls.Config) error {
		return h.server.ServeKubelet(ctx, l, config, content)
	})
}

func (h *Host) serveTokens(t testing.TB, serve func(context.Context, net.Listener, *tls.Config) error) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	config, done := h.authority.ServerTLS(t), make(chan error, 1)
	go func() { done <- serve(t.Context(), listener, config) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Errorf("the API server for pods ended with %v", err)
		}
	})
	return "https://" + listener.Addr().String()
}

// Stop stops the server and waits for it. It is idempotent.
func (h *Host) Stop(t testing.TB) {
	t.Helper()
	if h.cancel == nil {
		return
	}
	h.cancel()
	h.cancel = nil
	if err := <-h.done; err != nil {
		t.Errorf("the API server ended with %v", err)
	}
}

// Authority returns the CA that signed this host's certificates, for StartOn.
func (h *Host) Authority() *Authority { return h.authority }

// Config returns a client configuration with a certificate for user in organizations, or without one if organizations is empty.
func (h *Host) Config(t testing.TB, user string, organizations ...string) *rest.Config {
	t.Helper()
	config := &rest.Config{Host: h.URL, TLSClientConfig: rest.TLSClientConfig{CAData: h.authority.pem}, QPS: -1}
	if len(organizations) > 0 {
		cert := h.authority.issue(t, user, x509.ExtKeyUsageClientAuth, organizations...)
		config.CertData, config.KeyData = encodePEM(t, cert)
	}
	return config
}

// Kubeconfig writes a kubeconfig file with a certificate and returns its path.
func (h *Host) Kubeconfig(t testing.TB, user string, organizations ...string) string {
	t.Helper()
	config := h.Config(t, user, organizations...)
	file := clientcmdapi.NewConfig()
	file.Clusters["picket"] = &clientcmdapi.Cluster{Server: h.URL, CertificateAuthorityData: config.CAData}
	file.AuthInfos[user] = &clientcmdapi.AuthInfo{ClientCertificateData: config.CertData, ClientKeyData: config.KeyData}
	file.Contexts["picket"] = &clientcmdapi.Context{Cluster: "picket", AuthInfo: user}
	file.CurrentContext = "picket"
	path := filepath.Join(t.TempDir(), "kubeconfig")
	if err := clientcmd.WriteToFile(*file, path); err != nil {
		t.Fatal(err)
	}
	return path
}

// Authority is a certificate authority of one test.
type Authority struct {
	cert *x509.Certificate
	key  crypto.Signer
	pool *x509.CertPool
	pem  []byte
}

// epoch is earlier than the initial time of testing/synctest.
var epoch = time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC)

// NewAuthority creates a certificate authority.
func NewAuthority(t testing.TB) *Authority {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test"}, NotBefore: epoch, NotAfter: epoch.AddDate(100, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	a := &Authority{cert: cert, key: key, pool: x509.NewCertPool(), pem: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})}
	a.pool.AddCert(cert)
	return a
}

// ServerTLS returns the TLS configuration of a server at 127.0.0.1.
func (a *Authority) ServerTLS(t testing.TB) *tls.Config {
	t.Helper()
	return &tls.Config{
		Certificates: []tls.Certificate{a.issue(t, "host-01", x509.ExtKeyUsageServerAuth, Hosts)},
		ClientCAs:    a.pool, ClientAuth: tls.VerifyClientCertIfGiven, MinVersion: tls.VersionTLS13,
	}
}

// WriteServer writes the CA certificate, and the certificate and key of a server at 127.0.0.1, and returns their paths.
func (a *Authority) WriteServer(t testing.TB) (authority, cert, key string) {
	t.Helper()
	dir := t.TempDir()
	authority, cert, key = filepath.Join(dir, "ca.crt"), filepath.Join(dir, "server.crt"), filepath.Join(dir, "server.key")
	certText, keyText := encodePEM(t, a.issue(t, "localhost", x509.ExtKeyUsageServerAuth))
	for path, text := range map[string][]byte{authority: a.pem, cert: certText, key: keyText} {
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return authority, cert, key
}

// ClientTLS returns the TLS configuration of a client.
func (a *Authority) ClientTLS(t testing.TB, user string, organizations ...string) *tls.Config {
	t.Helper()
	return &tls.Config{RootCAs: a.pool, Certificates: []tls.Certificate{a.issue(t, user, x509.ExtKeyUsageClientAuth, organizations...)}, MinVersion: tls.VersionTLS13}
}

func (a *Authority) issue(t testing.TB, name string, usage x509.ExtKeyUsage, organizations ...string) tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	serial, err := rand.Int(rand.Reader, big.NewInt(1<<62))
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: serial, Subject: pkix.Name{CommonName: name, Organization: organizations},
		NotBefore: epoch, NotAfter: epoch.AddDate(100, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{usage},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, DNSNames: []string{name},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

func encodePEM(t testing.TB, c tls.Certificate) (cert, key []byte) {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(c.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Certificate[0]}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
}
