package image

import (
	"crypto/tls"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/containerd/containerd/v2/core/remotes/docker"

	"github.com/picketd/picket/runtime/internal/containerd"
)

func TestNewSystemCANeedsNoRestart(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	connect := func() error {
		p := &puller{client: &containerd.Client{}}
		g := p.openRegistry(t.Context(), imageName{record: "registry.example/web:1", registry: "registry.example"}, Credential{}, nil)
		defer g.close()
		client := &http.Client{Transport: docker.DefaultHTTPTransport(&tls.Config{})}
		if err := g.configureClient(client); err != nil {
			t.Fatal(err)
		}
		response, err := client.Get(server.URL)
		if err == nil {
			response.Body.Close()
		}
		return err
	}
	if connect() == nil { // this also makes Go read the system's CAs
		t.Fatal("an unknown CA is trusted")
	}
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	t.Setenv("SSL_CERT_FILE", writeFile(t, filepath.Join(t.TempDir(), "bundle"), string(ca)))
	if err := connect(); err != nil {
		t.Error(err)
	}
}
