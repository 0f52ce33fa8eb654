// Package stream connects clients with the streams and ports of containers: it upgrades connections to SPDY or WebSocket.
package stream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"
	"k8s.io/streaming/pkg/httpstream/wsstream"
	utilexec "k8s.io/utils/exec"

	"github.com/picketd/picket/agent/internal/decodelimit"
)

// IdleTimeout closes a connection on which nothing moves, as the kubelet does: the last resort against vanished clients.
const IdleTimeout = 4 * time.Hour

// Options are the streams that a client asks for. There is always one more for the exit status, and with a terminal one for
// its size.
type Options struct{ Stdin, Stdout, Stderr, Tty bool }

// Streams are the standard streams of a process, as its client has them.
type Streams struct {
	TTY    bool
	Stdin  io.Reader // nil: none
	Stdout io.Writer // nil: discarded
	Stderr io.Writer
	Resize <-chan terminalSize // nil without a terminal; closed when the client sends no more
}

// terminalSize is in characters.
type terminalSize = struct{ Width, Height uint16 }

// clientStreams are the streams of a connected client; those not asked for are nil.
type clientStreams struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	sizes          io.Reader
	status         io.Writer
	close          func()
}

// Serve connects a process with its client over WebSocket (v5 and v4 of the channel protocol) or SPDY (v4), and sends the
// exit status.
func Serve(w http.ResponseWriter, r *http.Request, want Options, run func(context.Context, Streams) error) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	open := openSPDY
	if wsstream.IsWebSocketRequest(r) {
		open = openWebSocket
	}
	client, err := open(ctx, NewHijacker(ctx, w, cancel), r, want)
	if err != nil {
		return // the client has its response already, or is gone
	}
	defer client.close()
	streams := Streams{TTY: want.Tty, Stdin: client.stdin, Stdout: client.stdout, Stderr: client.stderr}
	if want.Tty {
		streams.Resize = readSizes(ctx, client.sizes)
	}
	status, _ := json.Marshal(exitStatus(run(ctx, streams)))
	_, _ = client.status.Write(status)
}

// openWebSocket speaks the channel protocol: a channel number, one byte, precedes every message. v5 also lets the client close
// stdin.
func openWebSocket(_ context.Context, w *Hijacker, r *http.Request, want Options) (*clientStreams, error) {
	kind := func(open bool, t wsstream.ChannelType) wsstream.ChannelType {
		if open {
			return t
		}
		return wsstream.IgnoreChannel
	}
	list := []wsstream.ChannelType{
		remotecommand.StreamStdIn:  kind(want.Stdin, wsstream.ReadChannel),
		remotecommand.StreamStdOut: kind(want.Stdout, wsstream.WriteChannel),
		remotecommand.StreamStdErr: kind(want.Stderr, wsstream.WriteChannel),
		remotecommand.StreamErr:    wsstream.WriteChannel,
		remotecommand.StreamResize: wsstream.ReadChannel,
	}
	binary := wsstream.ChannelProtocolConfig{Binary: true, Channels: list}
	conn := wsstream.NewConn(map[string]wsstream.ChannelProtocolConfig{
		remotecommand.StreamProtocolV5Name:              binary,
		remotecommand.StreamProtocolV4Name:              binary,
		"v4." + wsstream.Base64ChannelWebSocketProtocol: {Channels: list},
	})
	conn.SetIdleTimeout(IdleTimeout)
	_, opened, err := conn.Open(w, r)
	if err != nil {
		return nil, err
	}
	_, _ = opened[remotecommand.StreamStdOut].Write(nil) // tells the client that the connection is open
	client := &clientStreams{status: opened[remotecommand.StreamErr], sizes: opened[remotecommand.StreamResize], close: func() { _ = conn.Close() }}
	if want.Stdin {
		client.stdin = opened[remotecommand.StreamStdIn]
	}
	if want.Stdout {
		client.stdout = opened[remotecommand.StreamStdOut]
	}
	if want.Stderr {
		client.stderr = opened[remotecommand.StreamStdErr]
	}
	return client, nil
}

// readSizes reads terminal sizes until the client sends no more. It keeps only the last two, so that a process that reads none
// blocks nothing. Two are needed: kubectl attach sends a wrong size before the right one, to make the program redraw its screen.
func readSizes(ctx context.Context, r io.Reader) <-chan terminalSize {
	out := make(chan terminalSize, 2)
	go func() {
		defer close(out)
		decoder := decodelimit.Object.Stream(r)
		for ctx.Err() == nil {
			var size terminalSize
			if decoder.Decode(&size) != nil {
				_, _ = io.Copy(io.Discard, r) // keeps invalid input from blocking the other channels
				return
			}
			if len(out) == cap(out) {
				select {
				case <-out:
				default: // the reader was faster
				}
			}
			out <- size
		}
	}()
	return out
}

// exitStatus is the status that the client reads from the error channel when the process has ended.
func exitStatus(err error) metav1.Status {
	var exit utilexec.ExitError
	switch {
	case err == nil:
		return metav1.Status{Status: metav1.StatusSuccess}
	case errors.As(err, &exit) && exit.Exited():
		return metav1.Status{
			Status: metav1.StatusFailure, Reason: remotecommand.NonZeroExitCodeReason,
			Message: fmt.Sprintf("command terminated with non-zero exit code: %v", err),
			Details: &metav1.StatusDetails{Causes: []metav1.StatusCause{{
				Type: remotecommand.ExitCodeCauseType, Message: fmt.Sprint(exit.ExitStatus()),
			}}},
		}
	default:
		return apierrors.NewInternalError(err).Status()
	}
}
