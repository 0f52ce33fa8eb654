package image

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// listensAs has a test's process listen at a socket, until its input ends.
const listensAs = "PICKET_TEST_LISTEN"

func init() {
	socket := os.Getenv(listensAs)
	if socket == "" {
		return
	}
	if _, err := net.Listen("unix", socket); err != nil {
		panic(err)
	}
	fmt.Println("ready")
	_, _ = os.Stdin.Read(make([]byte, 1))
	os.Exit(0)
}

// containerdWith is a process with an environment that listens where containerd does, and nothing more.
func containerdWith(t *testing.T, environment ...string) string {
	t.Helper()
	return containerdRunAs(t, nil, environment...)
}

// containerdRunAs is containerdWith with command-line arguments.
func containerdRunAs(t *testing.T, args []string, environment ...string) string {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	cmd := exec.Command(os.Args[0], args...)
	cmd.Env = append(environment, listensAs+"="+socket)
	stdin, _ := cmd.StdinPipe()
	stdout, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(stdin.Close(), cmd.Wait()) })
	if _, err := stdout.Read(make([]byte, len("ready"))); err != nil {
		t.Fatal(err)
	}
	return socket
}

// A pull neither prints the password of an invalid proxy, nor bypasses that proxy.
func TestInvalidProxyIsRefused(t *testing.T) {
	for _, password := range []string{"first#second", "12#second", "first/second", "first%second"} {
		t.Setenv("HTTPS_PROXY", "http://ana:"+password+"@127.0.0.1:1")
		t.Setenv("NO_PROXY", "direct.example")

		s := &puller{client: &containerd.Client{}}
		g := s.openRegistry(t.Context(), imageName{record: "registry.example/web:1", registry: "registry.example"}, Credential{}, nil)
		defer g.close()
		dial := func(_ context.Context, _, address string) (net.Conn, error) {
			return nil, errors.New("dialed " + address)
		}
		client := &http.Client{Transport: &http.Transport{DialContext: dial}}
		if err := g.configureClient(client); err != nil {
			t.Fatal(err)
		}

		for server, want := range map[string]string{
			"https://registry.example": "HTTPS_PROXY in picketd's environment is not a valid URL",
			"https://direct.example":   "dialed direct.example:443",
		} {
			_, err := client.Get(server)
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "second") {
				t.Errorf("%s with the password %s: got %v, want %s", server, password, err, want)
			}
		}
		if text := Proxy(""); strings.Contains(text, "second") {
			t.Errorf("the description has the password: %s", text)
		}
	}
}

// Images come through the proxy that containerd has, and an error names it.
func TestProxyOfContainerd(t *testing.T) {
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"} {
		t.Setenv(name, "")
	}
	asked := make(chan string, 10)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked <- r.URL.String()
		w.WriteHeader(http.StatusBadGateway)
	}))
	defer proxy.Close()
	address := strings.Replace(proxy.URL, "http://", "http://ana:secret@", 1)
	socket := containerdWith(t, "HTTP_PROXY="+address, "https_proxy="+address, "NO_PROXY=direct.example")
	if text := Proxy(socket); !strings.Contains(text, "ana:xxxxx@127.0.0.1") || !strings.Contains(text, "containerd's environment") {
		t.Errorf("it says %q", text)
	}
	s := &puller{client: &containerd.Client{Config: containerd.Config{Address: socket}}}
	g := s.openRegistry(t.Context(), imageName{record: "registry.example/web:1", registry: "registry.example"}, Credential{}, nil)
	defer g.close()
	client := &http.Client{Transport: &http.Transport{}}
	if err := g.configureClient(client); err != nil {
		t.Fatal(err)
	}
	response, err := client.Get("http://registry.example/v2/")
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close()
	if got := <-asked; got != "http://registry.example/v2/" {
		t.Errorf("the proxy was asked for %s", got)
	}
	proxy.Close()
	if _, err := client.Get("http://registry.example/v2/"); err == nil || !strings.Contains(err.Error(), "through the proxy http://ana:xxxxx@127.0.0.1") || !isUnreachable(err) {
		t.Errorf("without the proxy: %v", err)
	}
	t.Setenv("HTTPS_PROXY", "http://own.example:3128")
	if text := Proxy(socket); text != "images are pulled through the proxy http://own.example:3128 from picketd's environment" {
		t.Errorf("with one of its own it says %q", text)
	}
}
