package api

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
)

// oneConn is a listener with one connection.
type oneConn chan net.Conn

func (l oneConn) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l oneConn) Close() error   { return nil }
func (l oneConn) Addr() net.Addr { return &net.UnixAddr{} }

// When a body has come, the request goes on for as long as the images take to unpack.
func TestALongImport(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		conn, client := net.Pipe()
		listener := make(oneConn, 1)
		listener <- conn
		s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body := &idleTimeoutReader{r.Body, http.NewResponseController(w)}
			text, err := io.ReadAll(body)
			_, _ = body.Read(make([]byte, 1)) // a decompressor may look again
			time.Sleep(10 * uploadIdleTimeout)
			fmt.Fprint(w, string(text), " ", err, " ", r.Context().Err())
		})}
		go func() { _ = s.Serve(listener) }()
		if _, err := io.WriteString(client, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 7\r\n\r\narchive"); err != nil {
			t.Fatal(err)
		}
		answer, err := http.ReadResponse(bufio.NewReader(client), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		if text, err := io.ReadAll(answer.Body); err != nil || string(text) != "archive <nil> <nil>" {
			t.Errorf("%s, %v", text, err)
		}
		close(listener)
		_ = s.Close()
	})
}
