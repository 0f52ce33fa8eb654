package stream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"

	"github.com/picketd/picket/agent/api/internal/response"
)

// streamSetupTimeout bounds how long a client may take to open all its streams.
const streamSetupTimeout = 30 * time.Second

var errClientGone = errors.New("the client closed the connection")

// spdyConn is a SPDY connection with the streams that its client opens. It replaces the servers of k8s.io/cri-streaming, which leak
// goroutines if a client disconnects while opening streams.
type spdyConn struct {
	httpstream.Connection
	ctx    context.Context
	opened chan httpstream.Stream
}

// newSPDY accepts streams until ctx is done. It returns nil if open returns nil.
func newSPDY(ctx context.Context, open func(httpstream.NewStreamHandler) httpstream.Connection) *spdyConn {
	opened := make(chan httpstream.Stream)
	conn := open(func(stream httpstream.Stream, answered <-chan struct{}) error {
		go func() {
			<-answered
			select {
			case opened <- stream:
			case <-ctx.Done():
			}
		}()
		return nil
	})
	if conn == nil {
		return nil
	}
	conn.SetIdleTimeout(IdleTimeout)
	return &spdyConn{Connection: conn, ctx: ctx, opened: opened}
}

// accept waits for the client's next stream or for timeout, which may be nil.
func (c *spdyConn) accept(timeout <-chan time.Time) (httpstream.Stream, error) {
	select {
	case stream := <-c.opened:
		if c.isClosed() { // the client may not know of the stream; writes to it would be lost
			return nil, errClientGone
		}
		return stream, nil
	case <-c.CloseChan():
	case <-c.ctx.Done():
	case <-timeout:
		return nil, errors.New("timed out waiting for the client to open its streams")
	}
	return nil, errClientGone
}

func (c *spdyConn) isClosed() bool {
	select {
	case <-c.CloseChan():
		return true
	default:
		return c.ctx.Err() != nil
	}
}

// upgradeSPDY upgrades the connection of a request. On error, a response has been sent or the client has disconnected.
func upgradeSPDY(ctx context.Context, h *Hijacker, r *http.Request, protocol string) (*spdyConn, error) {
	w := &statusWriter{Hijacker: h}
	if _, err := httpstream.Handshake(r, w, []string{protocol}); err != nil {
		return nil, err
	}
	conn := newSPDY(ctx, func(take httpstream.NewStreamHandler) httpstream.Connection {
		return spdy.NewResponseUpgrader().UpgradeResponse(w, r, take)
	})
	if conn == nil {
		return nil, errClientGone
	}
	return conn, nil
}

// statusWriter sends the plain-text refusals of the streaming libraries as a Status.
type statusWriter struct {
	*Hijacker
	refused bool
}

func (r *statusWriter) WriteHeader(code int) {
	r.refused = code >= http.StatusBadRequest
	if !r.refused {
		r.Hijacker.WriteHeader(code)
	}
}

func (r *statusWriter) Write(text []byte) (int, error) {
	if !r.refused {
		return r.Hijacker.Write(text)
	}
	response.Error(r.Hijacker, apierrors.NewBadRequest(string(bytes.TrimSpace(text))))
	return len(text), nil
}

// openSPDY upgrades the connection and waits for the requested streams.
func openSPDY(ctx context.Context, w *Hijacker, r *http.Request, want Options) (*clientStreams, error) {
	conn, err := upgradeSPDY(ctx, w, r, remotecommand.StreamProtocolV4Name)
	if err != nil {
		return nil, err
	}
	streams, err := conn.acceptAll(want.spdyTypes())
	if err == nil {
		_, err = io.WriteString(streams[remotecommand.StreamTypeError], statusOpening)
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return &clientStreams{
		stdin: streams[remotecommand.StreamTypeStdin], stdout: streams[remotecommand.StreamTypeStdout], stderr: streams[remotecommand.StreamTypeStderr],
		sizes: streams[remotecommand.StreamTypeResize], status: openedStatus{streams[remotecommand.StreamTypeError]}, close: func() { _ = conn.Close() },
	}, nil
}

// statusOpening begins the JSON of the exit status before the process starts. Over SPDY, client-go reports success if the connection ends
// without a status. It reports an incomplete status as an error that quotes it, and ignores the unknown field of a complete one.
const statusOpening = `{"ifIncomplete": "the connection was cut before the command had finished",`

// openedStatus completes statusOpening with one JSON object.
type openedStatus struct{ io.Writer }

func (s openedStatus) Write(object []byte) (int, error) {
	if _, err := s.Writer.Write(bytes.TrimPrefix(object, []byte("{"))); err != nil {
		return 0, err
	}
	return len(object), nil
}

// acceptAll waits for one stream of each type.
func (c *spdyConn) acceptAll(kinds []string) (map[string]httpstream.Stream, error) {
	timeout := time.After(streamSetupTimeout)
	streams := map[string]httpstream.Stream{}
	for range kinds {
		stream, err := c.accept(timeout)
		if err != nil {
			return nil, err
		}
		kind := stream.Headers().Get(remotecommand.StreamType)
		if !slices.Contains(kinds, kind) || streams[kind] != nil {
			return nil, fmt.Errorf("the client opened an unexpected stream of type %q", kind)
		}
		streams[kind] = stream
	}
	return streams, nil
}

// spdyTypes returns the stream types that the client opens over SPDY.
func (w Options) spdyTypes() []string {
	kinds := []string{remotecommand.StreamTypeError}
	for kind, asked := range map[string]bool{
		remotecommand.StreamTypeStdin: w.Stdin, remotecommand.StreamTypeStdout: w.Stdout, remotecommand.StreamTypeStderr: w.Stderr, remotecommand.StreamTypeResize: w.Tty,
	} {
		if asked {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}
