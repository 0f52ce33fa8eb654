package stream

import (
	"bytes"
	"context"
	"encoding/base64"
	"io"
	"net/http"
	"slices"
	"time"

	"golang.org/x/net/websocket"
	"k8s.io/streaming/pkg/httpstream/wsstream"
)

// IsWebSocket reports whether a client requests a WebSocket, which browsers use to watch objects and follow logs.
func IsWebSocket(r *http.Request) bool { return wsstream.IsWebSocketRequest(r) }

// ServeLines upgrades to a WebSocket and calls serve. Each line passed to send becomes one message; send fails if the client does not read
// it in time. The context of serve is canceled when the client disconnects.
func ServeLines(ctx context.Context, w http.ResponseWriter, r *http.Request, within time.Duration, serve func(ctx context.Context, send func(lines []byte) error)) {
	serveWebSocket(ctx, w, r, func(ctx context.Context, ws *websocket.Conn) {
		serve(ctx, func(lines []byte) error {
			_ = ws.SetWriteDeadline(time.Now().Add(within)) // a later write fails if this does
			for line := range bytes.Lines(lines) {
				if err := websocket.Message.Send(ws, string(line)); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// ServeOutput upgrades to a WebSocket and sends the output of serve.
func ServeOutput(ctx context.Context, w http.ResponseWriter, r *http.Request, serve func(ctx context.Context, out io.Writer)) {
	serveWebSocket(ctx, w, r, func(ctx context.Context, ws *websocket.Conn) {
		out := &webSocketWriter{ws: ws, useBase64: slices.Contains(ws.Config().Protocol, "base64.binary.k8s.io")}
		if _, err := out.Write(nil); err == nil { // Kubernetes also starts with an empty message
			serve(ctx, out)
		}
	})
}

type webSocketWriter struct {
	ws        *websocket.Conn
	useBase64 bool
}

func (o *webSocketWriter) Write(p []byte) (int, error) {
	_ = o.ws.SetWriteDeadline(time.Now().Add(IdleTimeout)) // a later write fails if this does
	var message any = p
	if o.useBase64 {
		message = base64.StdEncoding.EncodeToString(p)
	}
	if err := websocket.Message.Send(o.ws, message); err != nil {
		return 0, err
	}
	return len(p), nil
}

func serveWebSocket(ctx context.Context, w http.ResponseWriter, r *http.Request, serve func(ctx context.Context, ws *websocket.Conn)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	websocket.Server{
		Handshake: func(c *websocket.Config, _ *http.Request) error {
			c.Protocol = c.Protocol[:min(len(c.Protocol), 1)] // a client may offer several, and expects one of them
			return nil
		},
		Handler: func(ws *websocket.Conn) {
			go func() {
				defer cancel()
				wsstream.IgnoreReceives(ws, 0) // responds to pings
			}()
			serve(ctx, ws)
		},
	}.ServeHTTP(NewHijacker(ctx, w, cancel), r)
}
