package clustertest

import (
	"context"
	"errors"
	"net"
	"time"
)

// Listen is net.Listen on a port of the host, for servers other than memberlist.
func (h *Host) Listen(port uint16) (net.Listener, error) {
	t, err := h.Transport(port)
	if err != nil {
		return nil, err
	}
	return &listener{transport: t}, nil
}

type listener struct{ transport *Transport }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.transport.streams:
		return conn, nil
	case <-l.transport.closed:
		return nil, &net.OpError{Op: "accept", Net: "tcp", Err: net.ErrClosed}
	}
}

func (l *listener) Addr() net.Addr { return tcpAddr(l.transport) }

// Close also resets the connections that were accepted.
func (l *listener) Close() error { return l.transport.Shutdown() }

// defaultDialTimeout applies to a dial whose context has no deadline.
const defaultDialTimeout = 2 * time.Minute

// Dial opens a stream to a port of another host, from an ephemeral port.
func (h *Host) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	limit := defaultDialTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = time.Until(deadline)
	}
	t, err := h.openEphemeralPort()
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = t.Shutdown() })
	near, err := t.DialTimeout(address, limit)
	if !stop() {
		err = errors.Join(err, ctx.Err())
	}
	if err != nil {
		return nil, errors.Join(err, t.Shutdown())
	}
	return &dialedConn{Conn: near, transport: t}, nil
}

func (h *Host) openEphemeralPort() (*Transport, error) {
	h.network.mu.Lock()
	for h.ephemeral < firstEphemeral || h.ports[h.ephemeral] != nil {
		h.ephemeral = max(h.ephemeral+1, firstEphemeral)
	}
	port := h.ephemeral
	h.ephemeral++
	h.network.mu.Unlock()
	return h.Transport(port)
}

const firstEphemeral = 32768

// dialedConn releases its ephemeral port when it is closed.
type dialedConn struct {
	net.Conn
	transport *Transport
}

func (d *dialedConn) Close() error {
	return errors.Join(d.Conn.Close(), d.transport.Shutdown())
}
