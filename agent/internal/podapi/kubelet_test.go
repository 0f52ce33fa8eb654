package podapi

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
)

func TestKubeletPortIsLeftToOthers(t *testing.T) {
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	issuer, program := loadedIssuer(t, t.TempDir(), "10.87.0.1"), filepath.Join(t.TempDir(), "kubelet")
	configs := make(chan *tls.Config, 1)
	var reasons []string
	k := &Kubelet{
		Listen:  new(net.ListenConfig).Listen,
		Address: other.Addr().String(), Installed: []string{program}, Notify: func(reason, _ string) { reasons = append(reasons, reason) },
		Serve: func(ctx context.Context, _ net.Listener, config *tls.Config) error {
			configs <- config
			<-ctx.Done()
			return nil
		},
	}
	sync := func(want ...string) {
		t.Helper()
		reasons = nil
		if err := k.sync(t.Context(), issuer); err != nil || !slices.Equal(reasons, want) {
			t.Fatalf("got %v and %q, want %q", err, reasons, want)
		}
	}
	sync("KubeletAPINotServed")
	sync()
	other.Close()
	sync()
	if other, err = net.Listen("tcp", k.Address); err != nil {
		t.Fatalf("the other program cannot restart: %v", err)
	}
	other.Close()
	k.lastBusy = k.lastBusy.Add(-restartGrace)
	sync("KubeletAPIServed")
	if ports := k.servedPorts(); !slices.Equal(ports, []uint16{other.Addr().(*net.TCPAddr).AddrPort().Port()}) {
		t.Errorf("the firewall opens %v for %s", ports, k.Address)
	}

	issuer.cache.Set(nodes.Resource, &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "host-01"}, Status: corev1.NodeStatus{Addresses: nodes.Addresses("192.0.2.7", "host-01")},
	})
	sync()
	served, _ := (<-configs).GetCertificate(nil)
	certificate, err := x509.ParseCertificate(served.Certificate[0])
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	ca, _ := issuer.CACertificate()
	roots.AppendCertsFromPEM(ca)
	for _, name := range []string{"host-01", "192.0.2.7", "127.0.0.1"} {
		if _, err := certificate.Verify(x509.VerifyOptions{Roots: roots, DNSName: name}); err != nil {
			t.Error(err)
		}
	}

	if err := os.WriteFile(program, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	sync("KubeletAPINotServed")
	sync()
	if ports := k.servedPorts(); len(ports) != 0 {
		t.Errorf("the firewall opens the kubelet's port %v", ports)
	}
	if other, err = net.Listen("tcp", k.Address); err != nil {
		t.Fatalf("an installed kubelet cannot start: %v", err)
	}
	other.Close()
}
