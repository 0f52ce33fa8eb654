package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"
)

// socketHost is the host in URLs that stands for the socket.
const socketHost = "localhost"

// tunnel connects client-go to a unix socket. Plain requests dial the socket directly. exec, attach and port-forward cannot, so they use a
// proxy on the loopback interface that connects only to that socket. The proxy requires a random password: the socket's mode limits which
// users may connect, but every user of this host can reach the proxy's port.
type tunnel struct {
	socket string // "" if nothing is selected on a system without a default socket

	start    sync.Once
	url      *url.URL
	password string
	err      error
}

// dialContext implements rest.Config's Dial: it connects to the socket, whatever the address.
func (t *tunnel) dialContext(ctx context.Context, _, _ string) (net.Conn, error) {
	if t.socket == "" {
		return nil, errors.New("no fleet is configured: add one with picket config add FILE, or pass its kubeconfig with --kubeconfig")
	}
	conn, err := t.dial(ctx)
	if err != nil {
		return nil, socketDiagnoser{proc: "/proc"}.explainError(t.socket, err)
	}
	return conn, nil
}

// proxyURL implements rest.Config's Proxy. It starts the proxy with the first request that needs it.
func (t *tunnel) proxyURL(r *http.Request) (*url.URL, error) {
	if r.Header.Get("Upgrade") == "" {
		return nil, nil
	}
	conn, err := t.dialContext(r.Context(), "", "") // only here can a failure be explained
	if err != nil {
		return nil, err
	}
	conn.Close()
	t.start.Do(t.startProxy)
	return t.url, t.err
}

// PingTimeout is how long picketd may take to respond to a trivial request.
const PingTimeout = 20 * time.Second

// ping returns an explanatory error if the agent does not respond. The kernel accepts connections even for a frozen process, and commands
// such as logs -f have no timeout. So ping sends OPTIONS *, which the HTTP server of every release handles itself.
func (t *tunnel) ping(ctx context.Context) error {
	conn, err := t.dialContext(ctx, "", "")
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, PingTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err = io.WriteString(conn, "OPTIONS * HTTP/1.1\r\nHost: "+socketHost+"\r\nConnection: close\r\n\r\n"); err == nil {
		_, err = conn.Read(make([]byte, 512))
	}
	if err != nil {
		return socketDiagnoser{proc: "/proc"}.explainError(t.socket, cmp.Or(ctx.Err(), err))
	}
	return nil
}

// dial connects to the socket. It ignores the request's cancellation, because net/http cancels the request when the client's input
// ends.
func (t *tunnel) dial(ctx context.Context) (net.Conn, error) {
	dialer := net.Dialer{Timeout: 5 * time.Second}
	return dialer.DialContext(context.WithoutCancel(ctx), "unix", t.socket)
}

// startProxy starts the proxy, which ends with the process.
func (t *tunnel) startProxy() {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.err = err
		return
	}
	t.password = rand.Text()
	t.url = &url.URL{Scheme: "http", User: url.UserPassword("picket", t.password), Host: listener.Addr().String()}
	server := &http.Server{
		Handler: t.requireAuth(http.HandlerFunc(t.serveConnect)), ReadHeaderTimeout: 10 * time.Second,
		ErrorLog: log.New(io.Discard, "", 0), // the only client is this command; it disconnects when it ends
	}
	go func() { _ = server.Serve(listener) }()
}

func (t *tunnel) requireAuth(next http.Handler) http.Handler {
	want := []byte("Basic " + base64.StdEncoding.EncodeToString([]byte(t.url.User.String())))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.Header.Get("Proxy-Authorization")), want) != 1 {
			w.Header().Set("Proxy-Authenticate", "Basic")
			w.WriteHeader(http.StatusProxyAuthRequired)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// serveConnect connects the client to the socket and copies data in both directions.
func (t *tunnel) serveConnect(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodConnect {
		http.Error(w, "only CONNECT is served", http.StatusMethodNotAllowed)
		return
	}
	agent, err := t.dial(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer agent.Close()
	client, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer client.Close()
	if _, err := io.WriteString(client, "HTTP/1.1 200 Connection established\r\n\r\n"); err != nil {
		return
	}
	up := make(chan struct{})
	go func() {
		defer close(up)
		copyAndCloseWrite(agent, buffered)
	}()
	copyAndCloseWrite(client, agent)
	<-up
}

// copyAndCloseWrite copies one direction until it ends, and then closes only that direction: the input of an exec may end long before its output.
func copyAndCloseWrite(dst net.Conn, src io.Reader) {
	if _, err := io.Copy(dst, src); err != nil {
		_ = dst.Close()
		return
	}
	if half, ok := dst.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
	}
}
