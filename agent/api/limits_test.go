package api_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// Whoever is slow, or does nothing, is given up in time; in virtual time.
func TestSlowClients(t *testing.T) {
	const (
		watch = "GET /api/v1/configmaps?watch=true HTTP/1.1\r\nHost: x\r\n\r\n"
		list  = "GET /api/v1/configmaps HTTP/1.1\r\nHost: x\r\n\r\n"
		post  = "POST /api/v1/namespaces/default/configmaps HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\n{"
	)
	const goodbye = 5 * time.Second // that TLS waits for its last word to be taken
	for _, tt := range []struct {
		name     string
		protocol string // "": not even a handshake
		role     string
		says     string
		reads    bool
		within   time.Duration
	}{
		{"no handshake", "", apitest.Admins, "", true, 10 * time.Second},
		{"no request", "http/1.1", apitest.Admins, "", true, 10 * time.Second},
		{"no request over HTTP/2", "h2", apitest.Admins, "", true, 10 * time.Second},
		{"half a header", "http/1.1", apitest.Admins, "GET /api/v1/nodes HTTP/1.1\r\nHost:", true, 10 * time.Second},
		{"half a body", "http/1.1", apitest.Admins, post, true, time.Minute},
		{"no second request", "http/1.1", apitest.Admins, list, true, 3 * time.Minute},
		{"an answer that is not read", "http/1.1", apitest.Admins, list, false, 2*time.Minute + goodbye},
		{"a watch that is not read", "http/1.1", apitest.Admins, watch, false, 30*time.Second + goodbye},
		{"a stranger", "http/1.1", "somebody", list, true, 3 * time.Minute},
		{"nobody", "http/1.1", "", list, true, time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ca := apitest.NewAuthority(t)
			simtest.Run(t, func(t *testing.T) {
				network, end := serveVirtually(t, ca)
				defer end()
				conn, err := network.dial(t.Context(), "", "")
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				if tt.protocol != "" {
					config := ca.ClientTLS(t, "alice", tt.role)
					config.ServerName, config.NextProtos = "127.0.0.1", []string{tt.protocol}
					if tt.role == "" {
						config.Certificates = nil
					}
					conn = tls.Client(conn, config)
				}
				began := time.Now()
				if tt.says != "" {
					if _, err := io.WriteString(conn, tt.says); err != nil {
						t.Fatal(err)
					}
				} else if c, ok := conn.(*tls.Conn); ok {
					if err := c.Handshake(); err != nil {
						t.Fatal(err)
					}
				}
				if tt.reads {
					_, _ = io.Copy(io.Discard, conn)
				} else {
					network.gone()
				}
				if took := time.Since(began); took > tt.within {
					t.Errorf("it was given up after %s, want %s", took, tt.within)
				}
			})
		})
	}
}

// serveVirtually serves a cache with some large objects to a network in memory.
func serveVirtually(t *testing.T, ca *apitest.Authority) (network *closing, end func()) {
	t.Helper()
	cache := api.NewCache(apitest.Versions(1))
	for i := range 10 {
		cache.Set(apitest.ConfigMaps, &corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint("c", i)}, Data: map[string]string{"a": strings.Repeat("x", 100_000)},
		})
	}
	server, err := api.New(api.Options{Cache: cache, Backend: &apitest.Backend{Cache: cache}, TLSConfig: ca.ServerTLS(t)})
	if err != nil {
		t.Fatal(err)
	}
	network = &closing{pipes: &pipes{conns: make(chan net.Conn), done: make(chan struct{})}, closed: make(chan struct{})}
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- server.Serve(ctx, network) }()
	return network, func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
		time.Sleep(time.Second) // net/http waits before it closes a connection with an unread body
	}
}

// closing tells when the server closes its one connection: who does not read does not see it.
type closing struct {
	*pipes
	closed chan struct{}
	once   sync.Once
}

func (c *closing) gone() { <-c.closed }

func (c *closing) Accept() (net.Conn, error) {
	conn, err := c.pipes.Accept()
	if err != nil {
		return nil, err
	}
	return &closingConn{conn, c}, nil
}

type closingConn struct {
	net.Conn
	network *closing
}

func (c *closingConn) Close() error {
	c.network.once.Do(func() { close(c.network.closed) })
	return c.Conn.Close()
}

// A client that takes all it can get leaves room for the others.
func TestOneClientLeavesRoom(t *testing.T) {
	h := apitest.Start(t)
	free := make(chan struct{})
	h.Backend.OnWrite = func(w cache.Write) error {
		if w.Author == "greedy" {
			<-free
		}
		return nil
	}
	greedy, modest := newClient(t, h, "greedy", apitest.Admins), newClient(t, h, "modest", apitest.Admins)
	for _, tt := range []struct{ method, path, body string }{
		{"POST", inDefault + "/configmaps", `{"metadata":{"generateName":"c-"}}`},
		{"GET", "/api/v1/nodes?watch=true&" + initial, ""},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		refused := make(chan answer, 1)
		var requests sync.WaitGroup
		// More than a client may have: one of them is refused, and only one client's.
		// They use established connections that stay below HTTP/2's limit of streams, so that none waits in the client.
		for range 3 {
			connection := newClient(t, h, "greedy", apitest.Admins)
			connection.do("GET", "/version", "", "")
			for range 100 {
				requests.Go(func() { connection.repeatUntilRejected(ctx, tt.method, tt.path, tt.body, refused) })
			}
		}
		select {
		case a := <-refused:
			if a.header.Get("Retry-After") != "1" || a.status.Reason != metav1.StatusReasonTooManyRequests {
				t.Errorf("%s: %+v", tt.path, a)
			}
		case <-time.After(5 * time.Minute):
			t.Errorf("%s: no request is rejected", tt.path)
		}
		if a := modest.do(tt.method, tt.path, "application/json", tt.body); a.code/100 != 2 {
			t.Errorf("%s of another client: %d %s", tt.path, a.code, a.body)
		}
		cancel()
		if tt.method == "POST" {
			close(free)
		}
		requests.Wait()
	}
	eventually(t, "room for the greedy one", func() bool { return greedy.do("GET", "/api/v1/nodes", "", "").code == http.StatusOK })
}

// repeatUntilRejected keeps one request open until ctx ends or the answer is 429. It offers that answer to rejected.
func (c *client) repeatUntilRejected(ctx context.Context, method, path, body string, rejected chan<- answer) {
	for ctx.Err() == nil {
		if a, err := c.until(ctx, method, path, body); err == nil && a.code == http.StatusTooManyRequests {
			select {
			case rejected <- a:
			default:
			}
			return
		}
	}
}

// until sends a request that may last, and waits for its end.
func (c *client) until(ctx context.Context, method, path, body string) (answer, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.url+path, strings.NewReader(body))
	if err != nil {
		return answer{}, err
	}
	res, err := c.http.Do(req)
	if err != nil {
		return answer{}, err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	a := answer{code: res.StatusCode, header: res.Header, body: string(text)}
	_ = json.Unmarshal(text, &a.status) // a watch is none
	return a, err
}

// One address that opens connections without end keeps nobody else out.
func TestConnectionsOfOneAddress(t *testing.T) {
	h := apitest.Start(t)
	config := h.Authority().ClientTLS(t, "alice", apitest.Admins)
	config.ServerName = "127.0.0.1"
	dial := func(from string) net.Conn {
		t.Helper()
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
		conn, err := d.Dial("tcp", strings.TrimPrefix(h.URL, "https://"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	if err := tls.Client(dial("127.0.0.2"), config).Handshake(); err != nil {
		t.Fatal(err)
	}
	for range 600 {
		dial("127.0.0.2")
	}
	if tls.Client(dial("127.0.0.2"), config).Handshake() == nil {
		t.Error("one address has more than 600 connections")
	}
	if err := tls.Client(dial("127.0.0.3"), config).Handshake(); err != nil {
		t.Errorf("another address is kept out: %v", err)
	}
}

// Nothing older than TLS 1.3 is spoken, and headers have an end.
func TestProtocolLimits(t *testing.T) {
	h := apitest.Start(t, func(o *api.Options) { o.TLSConfig.MinVersion = tls.VersionTLS12 })
	config := h.Authority().ClientTLS(t, "alice", apitest.Admins)
	config.MinVersion, config.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	if conn, err := tls.Dial("tcp", strings.TrimPrefix(h.URL, "https://"), config); err == nil {
		conn.Close()
		t.Error("TLS 1.2 is spoken")
	}
	c := newClient(t, h, "alice", apitest.Admins)
	if a := c.do("GET", "/api/v1/nodes", "", "", "X-Long", strings.Repeat("x", 60<<10)); a.code != http.StatusOK {
		t.Errorf("a long header: %d", a.code)
	}
	req, _ := http.NewRequest("GET", c.url+"/api/v1/nodes", nil)
	req.Header.Set("X-Longer", strings.Repeat("x", 1<<20))
	if res, err := c.http.Do(req); err == nil {
		res.Body.Close()
		if res.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
			t.Errorf("a header without end: %d", res.StatusCode)
		}
	}
}
