package failover

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// testDoor is an HTTPS server on connections in memory. It answers with its name.
type testDoor struct {
	name             string
	conns            chan net.Conn
	done             <-chan struct{}
	refusing, silent atomic.Bool
	// dies makes it abort the next request after reading it, and refuse all later ones.
	dies   atomic.Bool
	writes atomic.Int32
}

func (d *testDoor) Accept() (net.Conn, error) {
	select {
	case conn := <-d.conns:
		return conn, nil
	case <-d.done:
		return nil, net.ErrClosed
	}
}

func (d *testDoor) Close() error   { return nil }
func (d *testDoor) Addr() net.Addr { return &net.TCPAddr{} }

func (d *testDoor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	if r.Method == http.MethodPost {
		d.writes.Add(1)
	}
	switch {
	case d.dies.Load():
		d.refusing.Store(true)
		panic(http.ErrAbortHandler)
	case d.silent.Load():
		<-r.Context().Done()
	case r.URL.Path == route.Fleet:
		json.NewEncoder(w).Encode(fleetinfo.Info{Doors: []fleetinfo.Door{{Name: "localhost", Address: "c:1"}}})
	case r.URL.Path == "/watch":
		http.NewResponseController(w).Flush()
		<-r.Context().Done()
		panic(http.ErrAbortHandler) // a regular end could overtake the closing of the pipe
	default:
		w.Header().Set("Connection", "close") // so that the next request needs a new connection
		io.WriteString(w, d.name+string(body))
	}
}

// testFleet has the doors a and b, which the kubeconfig lists, and c, which only the fleet reports.
type testFleet struct {
	t       *testing.T
	a, b, c *testDoor
	cache   string

	mu       sync.Mutex
	warnings string
}

func (f *testFleet) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.warnings += string(p)
	return len(p), nil
}

func withFleet(t *testing.T, test func(*testing.T, *testFleet)) {
	simtest.Run(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // lets abandoned handshakes time out
		authority := apitest.NewAuthority(t)
		start := func(name string) *testDoor {
			d := &testDoor{name: name, conns: make(chan net.Conn), done: t.Context().Done()}
			server := &http.Server{Handler: d, TLSConfig: authority.ServerTLS(t), ErrorLog: log.New(io.Discard, "", 0)}
			server.TLSConfig.SessionTicketsDisabled = true
			go server.ServeTLS(d, "", "")
			t.Cleanup(func() { server.Close() })
			return d
		}
		test(t, &testFleet{t: t, a: start("a"), b: start("b"), c: start("c"), cache: t.TempDir()})
	})
}

func (f *testFleet) dial(ctx context.Context, _, address string) (net.Conn, error) {
	d := map[string]*testDoor{"a:1": f.a, "b:1": f.b, "c:1": f.c}[address]
	if d.refusing.Load() {
		return nil, syscall.ECONNREFUSED
	}
	client, server := net.Pipe()
	f.t.Cleanup(func() { client.Close(); server.Close() })
	if !d.silent.Load() {
		select {
		case d.conns <- server:
		case <-ctx.Done():
		}
	}
	return client, nil
}

// command returns the HTTP client of a new command.
func (f *testFleet) command() *http.Client {
	config := &rest.Config{Host: "https://a:1", Dial: f.dial, TLSClientConfig: rest.TLSClientConfig{Insecure: true, NextProtos: []string{"http/1.1"}}}
	config.Proxy = http.ProxyURL(nil)
	c := New(rest.CopyConfig(config), []fleetinfo.Door{{Address: "a:1"}, {Address: "b:1"}}, f.cache, f)
	f.t.Cleanup(c.Close)
	c.Configure(config)
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		f.t.Fatal(err)
	}
	return client
}

// expect checks the body of a response or the error.
func (f *testFleet) expect(client *http.Client, method, want string) {
	f.t.Helper()
	r, _ := http.NewRequest(method, "https://a:1/x", strings.NewReader("+body"))
	response, err := client.Do(r)
	var body []byte
	if err == nil {
		body, err = io.ReadAll(response.Body)
		response.Body.Close()
	}
	if string(body) != want && (err == nil || !strings.Contains(err.Error(), want)) {
		f.t.Errorf("%s: got %q, %v; want %q", method, body, err, want)
	}
}

func (f *testFleet) expectWarnings(want string) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.warnings != want {
		f.t.Errorf("the warnings are %q, want %q", f.warnings, want)
	}
}

func TestSilentDoor(t *testing.T) {
	withFleet(t, func(t *testing.T, f *testFleet) {
		f.a.silent.Store(true)
		began := time.Now()
		f.expect(f.command(), http.MethodPost, "b+body")
		if took := time.Since(began); took != headStart {
			t.Errorf("the failover took %s", took)
		}
		f.expectWarnings("Warning: cannot use door a:1: no response in time; using b:1 instead\n")
	})
}

func TestReportedDoorsAreRemembered(t *testing.T) {
	withFleet(t, func(_ *testing.T, f *testFleet) {
		f.expect(f.command(), http.MethodGet, "a+body")
		f.expectWarnings("")
		f.a.refusing.Store(true)
		f.b.silent.Store(true)
		f.expect(f.command(), http.MethodGet, "c+body")
		f.c.refusing.Store(true)
		f.expect(f.command(), http.MethodGet,
			"\n  a:1: the connection was refused\n  b:1: no response in time\n  c:1 (localhost): the connection was refused")
	})
}

func TestDoorFailsDuringACommand(t *testing.T) {
	for name, c := range map[string]struct {
		fail         func(*testDoor)
		method, want string
		wantWrites   int32 // at b
	}{
		"a read is repeated":          {func(d *testDoor) { d.dies.Store(true) }, http.MethodGet, "b+body", 0},
		"an unsent write is repeated": {func(d *testDoor) { d.refusing.Store(true) }, http.MethodPost, "b+body", 1},
		"a sent write is not":         {func(d *testDoor) { d.dies.Store(true) }, http.MethodPost, "may have reached door a:1", 0},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, func(t *testing.T, f *testFleet) {
				client := f.command()
				f.expect(client, http.MethodGet, "a+body")
				c.fail(f.a)
				f.expect(client, c.method, c.want)
				if n := f.b.writes.Load(); n != c.wantWrites {
					t.Errorf("b got %d writes", n)
				}
			})
		})
	}
}

func TestWatchEndsOnlyIfAnotherDoorAnswers(t *testing.T) {
	withFleet(t, func(t *testing.T, f *testFleet) {
		client := f.command()
		watch, err := client.Get("https://a:1/watch")
		if err != nil {
			t.Fatal(err)
		}
		defer watch.Body.Close()
		ended := make(chan error, 1)
		go func() { _, err := io.ReadAll(watch.Body); ended <- err }()
		for _, d := range []*testDoor{f.a, f.b, f.c} {
			d.silent.Store(true)
		}
		time.Sleep(time.Minute)
		if len(ended) > 0 {
			t.Fatalf("the watch ended without another door: %v", <-ended)
		}
		f.b.silent.Store(false)
		if err := <-ended; !errors.Is(err, errReplaced) {
			t.Errorf("the watch ended with %v", err)
		}
		f.expect(client, http.MethodGet, "b+body")
		f.expectWarnings("Warning: cannot use door a:1: no response in time; using b:1 instead\n")
	})
}

func TestDeadProxyIsBlamed(t *testing.T) {
	config := &rest.Config{
		Proxy: http.ProxyURL(&url.URL{Scheme: "http", User: url.UserPassword("ana", "secret"), Host: "proxy.test:3128"}),
		Dial:  func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED },
	}
	c := New(config, []fleetinfo.Door{{Name: "a", Address: "a.test:9746"}}, t.TempDir(), io.Discard)
	defer c.Close()
	err := c.Connect(t.Context())
	if err == nil || !strings.Contains(err.Error(), "the proxy is unreachable") || !strings.Contains(err.Error(), "proxy http://ana:xxxxx@proxy.test:3128") {
		t.Errorf("got %v", err)
	}
}
