// Package gossip stands between memberlist and the network. It refuses traffic that would crash or exhaust memberlist, holds the
// gossip keys, queues broadcasts, and forwards memberlist's log.
package gossip

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

// OldEncryption is memberlist's first encryption version, which no host uses. memberlist 0.7 panics when its padding is wrong.
const OldEncryption = 0

// MaxStreams bounds the streams opened by other hosts. memberlist closes them after seconds, or after half a minute under overload.
const MaxStreams = 16

// Guard is a transport that refuses traffic that would crash or exhaust memberlist.
type Guard struct {
	memberlist.NodeAwareTransport
	keys     *Keyring // nil without encryption; then nothing is checked
	label    string
	refused  *atomic.Uint64
	patience func() time.Duration
	packets  chan *memberlist.Packet
	streams  chan net.Conn
	open     atomic.Int64 // streams opened by other hosts
	dialed   atomic.Int64 // streams opened by this host
	pumps    sync.WaitGroup
	once     sync.Once
	closing  chan struct{} // closed when forwarding to memberlist stops
	closed   chan struct{} // closed when the wrapped transport has shut down

	withholding atomic.Bool              // see WithholdAcks
	ackWatch    atomic.Pointer[ackWatch] // see ExpectAckTo

	mu       sync.Mutex
	expected map[netip.AddrPort][]chan struct{} // see Expect
}

// NewGuard wraps a transport. refused counts refused packets and streams. patience extends the timeouts of all streams, which memberlist
// cannot change while it runs.
func NewGuard(inner memberlist.NodeAwareTransport, keys *Keyring, label string, refused *atomic.Uint64, patience func() time.Duration) *Guard {
	g := &Guard{
		NodeAwareTransport: inner, keys: keys, label: label, refused: refused, patience: patience,
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), closing: make(chan struct{}), closed: make(chan struct{}),
		expected: map[netip.AddrPort][]chan struct{}{},
	}
	g.pumps.Go(g.pumpPackets)
	g.pumps.Go(g.pumpStreams)
	return g
}

// PacketCh returns the packets that have passed the checks.
func (g *Guard) PacketCh() <-chan *memberlist.Packet { return g.packets }

// StreamCh returns the incoming streams. Each is checked when memberlist first reads it.
func (g *Guard) StreamCh() <-chan net.Conn { return g.streams }

// Shutdown keeps draining the wrapped transport until that has shut down, because it may block on a send.
func (g *Guard) Shutdown() (err error) {
	g.once.Do(func() {
		close(g.closing)
		err = g.NodeAwareTransport.Shutdown()
		close(g.closed)
		g.pumps.Wait()
	})
	return err
}

func (g *Guard) pumpPackets() {
	if t, ok := g.NodeAwareTransport.(*Transport); ok {
		t.Receive(g.passPacket)
		return
	}
	for {
		select {
		case p := <-g.NodeAwareTransport.PacketCh():
			g.passPacket(p)
		case <-g.closed:
			return
		}
	}
}

func (g *Guard) passPacket(p *memberlist.Packet) {
	if g.keys != nil && usesOldEncryption(p.Buf) {
		g.refused.Add(1)
		return
	}
	if from, ok := p.From.(*net.UDPAddr); ok {
		g.notifyExpecting(netip.AddrPortFrom(from.AddrPort().Addr().Unmap(), uint16(from.Port)))
	}
	select {
	case g.packets <- p:
	case <-g.closing:
	}
}

// Expect returns a channel that is closed when a packet arrives from an address, until stop is called.
func (g *Guard) Expect(from netip.AddrPort) (arrived <-chan struct{}, stop func()) {
	c := make(chan struct{})
	g.mu.Lock()
	defer g.mu.Unlock()
	g.expected[from] = append(g.expected[from], c)
	return c, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.expected[from] = slices.DeleteFunc(g.expected[from], func(o chan struct{}) bool { return o == c })
		if len(g.expected[from]) == 0 {
			delete(g.expected, from)
		}
	}
}

func (g *Guard) notifyExpecting(from netip.AddrPort) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, c := range g.expected[from] {
		close(c)
	}
	delete(g.expected, from)
}

func usesOldEncryption(packet []byte) bool {
	rest, _, err := memberlist.RemoveLabelHeaderFromPacket(packet)
	return err == nil && len(rest) > 0 && rest[0] == OldEncryption
}

func (g *Guard) pumpStreams() {
	for {
		select {
		case c := <-g.NodeAwareTransport.StreamCh():
			if g.open.Add(1) > MaxStreams {
				g.refused.Add(1)
				g.open.Add(-1)
				_ = c.Close()
				continue
			}
			guarded := &guardedConn{Conn: c, guard: g, onClose: sync.OnceFunc(func() { g.open.Add(-1) })}
			select {
			case g.streams <- guarded:
			case <-g.closing:
				_ = guarded.Close()
			}
		case <-g.closed:
			return
		}
	}
}

func (g *Guard) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return g.guardDialed(g.NodeAwareTransport.DialTimeout(addr, timeout+g.patience()))
}

func (g *Guard) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return g.guardDialed(g.NodeAwareTransport.DialAddressTimeout(a, timeout+g.patience()))
}

func (g *Guard) guardDialed(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	g.dialed.Add(1)
	return &guardedConn{Conn: c, guard: g, onClose: sync.OnceFunc(func() { g.dialed.Add(-1) })}, nil
}

// IsConnected reports whether a stream that this host has opened is still open.
func (g *Guard) IsConnected() bool { return g.dialed.Load() > 0 }

// guardedConn reads and checks the whole first message before memberlist gets it.
type guardedConn struct {
	net.Conn
	guard   *Guard
	in      io.Reader // the source for Read, once the first message is checked
	err     error     // the reason why the stream was refused
	onClose func()
}

func (c *guardedConn) SetDeadline(t time.Time) error {
	if !t.IsZero() {
		t = t.Add(c.guard.patience())
	}
	return c.Conn.SetDeadline(t)
}

// Read supports one reader, which is all that memberlist has.
func (c *guardedConn) Read(b []byte) (int, error) {
	if c.in == nil {
		c.in, c.err = c.checkFirstMessage()
		if c.err != nil {
			c.guard.refused.Add(1)
		}
	}
	if c.err != nil {
		return 0, c.err
	}
	return c.in.Read(b)
}

// checkFirstMessage checks the first message of a stream; memberlist sends one each way. Messages that are truncated, unencrypted or
// encrypted with another key are passed on, because memberlist refuses them itself.
func (c *guardedConn) checkFirstMessage() (io.Reader, error) {
	if c.guard.keys == nil {
		return c.Conn, nil
	}
	in := bufio.NewReader(c.Conn)
	at := 0
	if mark, err := in.Peek(2); err == nil && mark[0] == messageLabel {
		at = 2 + int(mark[1])
	}
	head, err := in.Peek(at + 5)
	if err != nil || head[at] != messageEncrypted {
		return in, nil //nolint:nilerr // memberlist gets the same error
	}
	length := binary.BigEndian.Uint32(head[at+1:])
	if length <= emptyEncrypted || length > maxStream {
		return in, errRefusedStream
	}
	var whole bytes.Buffer
	if _, err := io.CopyN(&whole, in, int64(at)+5+int64(length)); err != nil {
		return io.MultiReader(&whole, errorReader{err}), nil
	}
	sealed := whole.Bytes()[at+5:]
	if sealed[0] == OldEncryption {
		return in, errRefusedStream
	}
	plain, opened := decryptMessage(c.guard.keys.Ring.GetKeys(), sealed, slices.Concat(whole.Bytes()[at:at+5], []byte(c.guard.label)))
	if opened {
		err = CheckSizes(plain)
	}
	return io.MultiReader(&whole, in), err
}

type errorReader struct{ err error }

func (f errorReader) Read([]byte) (int, error) { return 0, f.err }

func (c *guardedConn) Close() error {
	c.onClose()
	return c.Conn.Close()
}
