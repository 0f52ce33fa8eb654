package clustertest

import (
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// windowSize is how many bytes of a stream may be in flight before Write blocks.
const windowSize = 1 << 20

// sendQuantum is how long one stream may use a rate-limited uplink before the next stream does.
const sendQuantum = 10 * time.Millisecond

// conn is one end of a stream. Data written while the link is cut arrives when the link is restored.
type conn struct {
	local, remote *Transport
	in, out       *flow
	once          sync.Once
	readDeadline  *deadline
	writeDeadline *deadline
}

func newPipe(a, b *Transport) (*conn, *conn) {
	there, back := newFlow(a.host, b.host, b), newFlow(b.host, a.host, b)
	near := &conn{local: a, remote: b, in: back, out: there, readDeadline: newDeadline(), writeDeadline: newDeadline()}
	far := &conn{local: b, remote: a, in: there, out: back, readDeadline: newDeadline(), writeDeadline: newDeadline()}
	a.trackConn(near)
	b.trackConn(far)
	return near, far
}

// Read blocks until data arrives, either end is closed, or the deadline passes.
func (c *conn) Read(b []byte) (int, error) {
	n, err := c.in.read(b, c.readDeadline)
	if err != nil && err != io.EOF {
		err = &net.OpError{Op: "read", Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
	}
	return n, err
}

// Write blocks while the window is full.
func (c *conn) Write(b []byte) (int, error) {
	n, err := c.out.write(b, c.writeDeadline)
	if err != nil {
		err = &net.OpError{Op: "write", Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
	}
	return n, err
}

// Close closes both directions. Data already written still arrives.
func (c *conn) Close() error {
	c.once.Do(func() {
		c.local.untrackConn(c)
		c.out.closeWrite(io.EOF)
		c.in.abort(net.ErrClosed)
	})
	return nil
}

// reset closes the stream like a TCP reset: unread data is lost.
func (c *conn) reset() {
	c.once.Do(func() {
		c.out.abort(syscall.ECONNRESET)
		c.in.abort(net.ErrClosed)
	})
}

func (c *conn) LocalAddr() net.Addr  { return tcpAddr(c.local) }
func (c *conn) RemoteAddr() net.Addr { return tcpAddr(c.remote) }

func tcpAddr(t *Transport) net.Addr { return &net.TCPAddr{IP: t.udpAddr().IP, Port: t.udpAddr().Port} }

func (c *conn) SetDeadline(t time.Time) error {
	c.readDeadline.set(t)
	c.writeDeadline.set(t)
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.readDeadline.set(t)
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.writeDeadline.set(t)
	return nil
}

// deadline is a time that may be changed while a goroutine waits for it.
type deadline struct {
	mu      sync.Mutex
	at      time.Time
	changed chan struct{}
}

func newDeadline() *deadline { return &deadline{changed: make(chan struct{})} }

func (d *deadline) set(t time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.at = t
	close(d.changed)
	d.changed = make(chan struct{})
}

// wait blocks until a or b is closed, moment is reached (zero means never) or the deadline changes. It fails if the deadline has passed.
func (d *deadline) wait(moment time.Time, a, b <-chan struct{}) error {
	d.mu.Lock()
	at, changed := d.at, d.changed
	d.mu.Unlock()
	if !at.IsZero() && !time.Now().Before(at) {
		return os.ErrDeadlineExceeded
	}
	if !at.IsZero() && (moment.IsZero() || at.Before(moment)) {
		moment = at
	}
	var come <-chan time.Time
	if !moment.IsZero() {
		timer := time.NewTimer(time.Until(moment))
		defer timer.Stop()
		come = timer.C
	}
	select {
	case <-a:
	case <-b:
	case <-changed:
	case <-come:
	}
	return nil
}

// flow is one direction of a stream.
type flow struct {
	from, to *Host
	server   *Transport

	mu       sync.Mutex
	chunks   []chunk
	length   int
	readErr  error // returned to the reader after the last chunk
	writeErr error // set when the flow is aborted; writes then fail
	changed  chan struct{}
}

type chunk struct {
	at   time.Time // when it arrives
	data []byte
}

func newFlow(from, to *Host, server *Transport) *flow {
	return &flow{from: from, to: to, server: server, changed: make(chan struct{})}
}

func (f *flow) notifyLocked() {
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *flow) read(b []byte, by *deadline) (int, error) {
	for {
		open, linkChanged := f.from.network.isLinkOpen(f.from, f.to)
		n, moment, changed, err := f.tryRead(b, open, f.from.network.dropRule())
		if n > 0 || err != nil || len(b) == 0 {
			return n, err
		}
		if err := by.wait(moment, changed, linkChanged); err != nil {
			return 0, err
		}
	}
}

// tryRead reads the data that has arrived. If there is none, retry at moment or when changed is closed.
func (f *flow) tryRead(b []byte, open bool, drop func(Traffic) bool) (n int, moment time.Time, changed <-chan struct{}, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case len(f.chunks) == 0:
		// The peer's close does not arrive over a cut link.
		if f.readErr != nil && (open || f.readErr == net.ErrClosed) {
			return 0, moment, nil, f.readErr
		}
	case !open, drop(Traffic{From: f.from.name, To: f.to.name, Server: f.server.host.name, Port: f.server.port, Stream: true, Size: len(f.chunks[0].data)}):
	case time.Now().Before(f.chunks[0].at):
		moment = f.chunks[0].at
	default:
		n = copy(b, f.chunks[0].data)
		f.length -= n
		f.chunks[0].data = f.chunks[0].data[n:]
		if len(f.chunks[0].data) == 0 {
			f.chunks[0] = chunk{} // release its memory
			f.chunks = f.chunks[1:]
		}
		f.notifyLocked()
	}
	return n, moment, f.changed, nil
}

// write blocks until the sender's uplink has sent the data.
func (f *flow) write(b []byte, by *deadline) (written int, _ error) {
	for {
		n, left := f.from.reserveBandwidth(len(b) - written)
		for time.Now().Before(left) {
			if err := by.wait(left, nil, nil); err != nil {
				return written, err
			}
		}
		n, err := f.writeAll(b[written:written+n], by)
		written += n
		if err != nil || written == len(b) {
			return written, err
		}
	}
}

// writeAll blocks until all data fits into the window.
func (f *flow) writeAll(b []byte, by *deadline) (int, error) {
	written := 0
	for {
		n, changed, err := f.tryWrite(b[written:])
		written += n
		if err != nil || written == len(b) {
			return written, err
		}
		if err := by.wait(time.Time{}, changed, nil); err != nil {
			return written, err
		}
	}
}

func (f *flow) tryWrite(b []byte) (n int, changed <-chan struct{}, err error) {
	at := time.Now().Add(f.from.network.streamDelay())
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.writeErr != nil || f.readErr != nil {
		return 0, nil, net.ErrClosed
	}
	if last := len(f.chunks) - 1; last >= 0 && at.Before(f.chunks[last].at) {
		at = f.chunks[last].at // a stream keeps its order
	}
	n = min(len(b), windowSize-f.length)
	if n > 0 {
		f.chunks = append(f.chunks, chunk{at: at, data: slices.Clone(b[:n])})
		f.length += n
		f.notifyLocked()
	}
	return n, f.changed, nil
}

// closeWrite ends the flow after the data that was already written.
func (f *flow) closeWrite(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.readErr == nil {
		f.readErr = err
	}
	f.notifyLocked()
}

// abort ends the flow immediately for both reader and writer.
func (f *flow) abort(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.chunks, f.length = nil, 0
	if f.readErr == nil {
		f.readErr = err
	}
	f.writeErr = err
	f.notifyLocked()
}
