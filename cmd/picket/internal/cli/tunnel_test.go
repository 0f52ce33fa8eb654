package cli

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// serveSocket serves a handler on a unix socket.
func serveSocket(t *testing.T, handler http.Handler) string {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler}}
	server.Start()
	t.Cleanup(server.Close)
	return socket
}

// connect asks the proxy for a connection, with a password or without one.
func connect(t *testing.T, socket string, password func(right string) string) net.Conn {
	t.Helper()
	r := httptest.NewRequest(http.MethodGet, "http://localhost/", nil)
	r.Header.Set("Upgrade", "websocket")
	u, err := (&tunnel{socket: socket}).proxyURL(r)
	if err != nil {
		t.Fatal(err)
	}
	if host := u.Hostname(); host != "127.0.0.1" {
		t.Fatalf("the proxy listens on %s", host)
	}
	conn, err := net.Dial("tcp", u.Host)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: "localhost:80"}, Host: "localhost:80", Header: http.Header{}}
	right, _ := u.User.Password()
	if given := password(right); given != "" {
		basic := &http.Request{Header: http.Header{}}
		basic.SetBasicAuth(u.User.Username(), given)
		request.Header.Set("Proxy-Authorization", basic.Header.Get("Authorization"))
	}
	if err := request.Write(conn); err != nil {
		t.Fatal(err)
	}
	return conn
}

func TestTunnelWantsItsPassword(t *testing.T) {
	socket := serveSocket(t, http.NotFoundHandler())
	for name, c := range map[string]struct {
		password func(string) string
		code     int
	}{
		"right": {func(right string) string { return right }, 200},
		"wrong": {func(string) string { return "guess" }, 407},
		"none":  {func(string) string { return "" }, 407},
	} {
		answer, err := http.ReadResponse(bufio.NewReader(connect(t, socket, c.password)), &http.Request{Method: http.MethodConnect})
		if err != nil {
			t.Fatal(err)
		}
		_ = answer.Body.Close()
		if answer.StatusCode != c.code {
			t.Errorf("%s password: %d, want %d", name, answer.StatusCode, c.code)
		}
	}
}

// TestTunnelHalfClose holds that what the agent says after the end of the client's input still arrives.
func TestTunnelHalfClose(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			input, _ := io.ReadAll(conn) // to the end of the client's input
			_, _ = io.WriteString(conn, "got "+string(input))
			_ = conn.Close()
		}
	}()
	conn := connect(t, socket, func(right string) string { return right })
	if _, err := io.WriteString(conn, "input"); err != nil { // at once: it may sit in the proxy's buffer
		t.Fatal(err)
	}
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	answer, err := io.ReadAll(conn)
	if err != nil || !strings.HasSuffix(string(answer), "\r\n\r\ngot input") {
		t.Errorf("%q, %v", answer, err)
	}
}

// A frozen picketd has a socket that accepts connections, and never answers.
func TestTunnelCheckNeedsAnAnswer(t *testing.T) {
	unexpected := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("the API got %s %s", r.Method, r.URL) })
	if err := (&tunnel{socket: serveSocket(t, unexpected)}).ping(t.Context()); err != nil {
		t.Errorf("a running picketd: %v", err)
	}

	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if err := (&tunnel{socket: socket}).ping(ctx); err == nil || !strings.Contains(err.Error(), "systemctl restart picketd") {
		t.Errorf("a frozen picketd: %v", err)
	}
}
