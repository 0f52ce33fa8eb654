package gossip

import (
	"bytes"
	"context"
	"errors"
	"log"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/picketd/picket/internal/sys/freebind"
)

const (
	// largestPacket is more than any host sends.
	largestPacket = 64 << 10
	// receiveBuffer is the size of the kernel's receive buffer, in bytes.
	receiveBuffer = 2 << 20
	// acceptRetry is the delay after a connection could not be accepted, for example because too many files are open.
	acceptRetry = 100 * time.Millisecond
)

// Transport replaces memberlist's NetTransport, whose 64 kB allocation per packet is a large part of an idle agent's CPU time.
type Transport struct {
	ctx      context.Context // ends dials and streams, because memberlist passes none
	log      *log.Logger
	received func(bytes int)
	tcp      *net.TCPListener
	udp      *net.UDPConn
	streams  chan net.Conn
	loops    sync.WaitGroup
}

var _ memberlist.NodeAwareTransport = (*Transport)(nil)

// Listen opens an address for packets and streams. Port 0 is any free one. received is called for every packet.
func Listen(ctx context.Context, at netip.AddrPort, log *log.Logger, received func(bytes int)) (*Transport, error) {
	tcp, udp, err := listen(ctx, at)
	for tries := 1; err != nil && at.Port() == 0 && tries < 10; tries++ { // the port may be free for TCP and used for UDP
		tcp, udp, err = listen(ctx, at)
	}
	if err != nil {
		return nil, err
	}
	_ = udp.SetReadBuffer(receiveBuffer) // the kernel may allow less
	t := &Transport{ctx: ctx, log: log, received: received, tcp: tcp, udp: udp, streams: make(chan net.Conn)}
	t.loops.Go(t.accept)
	return t, nil
}

func listen(ctx context.Context, at netip.AddrPort) (*net.TCPListener, *net.UDPConn, error) {
	tcp, err := freebind.Config().Listen(ctx, "tcp", at.String())
	if err != nil {
		return nil, nil, err
	}
	port := tcp.Addr().(*net.TCPAddr).AddrPort().Port()
	udp, err := freebind.Config().ListenPacket(ctx, "udp", netip.AddrPortFrom(at.Addr(), port).String())
	if err != nil {
		return nil, nil, errors.Join(err, tcp.Close())
	}
	return tcp.(*net.TCPListener), udp.(*net.UDPConn), nil
}

// Port returns the port that is open.
func (t *Transport) Port() int { return t.tcp.Addr().(*net.TCPAddr).Port }

// FinalAdvertiseAddr returns the given address: the configuration always has one.
func (t *Transport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	addr, err := netip.ParseAddr(ip)
	return addr.Unmap().AsSlice(), port, err
}

// PacketCh returns nil. Guard calls Receive instead, which saves a goroutine wake-up per packet.
func (t *Transport) PacketCh() <-chan *memberlist.Packet { return nil }

func (t *Transport) StreamCh() <-chan net.Conn { return t.streams }

// Receive passes on all packets until Shutdown.
func (t *Transport) Receive(pass func(*memberlist.Packet)) {
	buffer := make([]byte, largestPacket)
	for {
		n, from, err := t.udp.ReadFromUDPAddrPort(buffer)
		now := time.Now()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			t.log.Printf("[ERR] memberlist: Error reading UDP packet: %v", err)
		case n > 0:
			t.received(n)
			from = netip.AddrPortFrom(from.Addr().Unmap(), from.Port()) // a dual-stack socket reports IPv4 addresses in IPv6 form
			pass(&memberlist.Packet{Buf: bytes.Clone(buffer[:n]), From: net.UDPAddrFromAddrPort(from), Timestamp: now})
		}
	}
}

func (t *Transport) accept() {
	for {
		conn, err := t.tcp.AcceptTCP()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			t.log.Printf("[ERR] memberlist: Error accepting TCP connection: %v", err)
			time.Sleep(acceptRetry)
		default:
			t.streams <- conn
		}
	}
}

func (t *Transport) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, err
	}
	_, err = t.udp.WriteToUDPAddrPort(b, to)
	return time.Now(), err
}

func (t *Transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return t.WriteTo(b, a.Addr)
}

func (t *Transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	dialer := net.Dialer{Timeout: timeout}
	conn, err := dialer.DialContext(t.ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return membershipConn{Conn: conn, stop: context.AfterFunc(t.ctx, func() { _ = conn.Close() })}, nil
}

func (t *Transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(a.Addr, timeout)
}

// Shutdown closes the sockets and waits for the accept loop. The caller must keep reading StreamCh until it returns.
func (t *Transport) Shutdown() error {
	err := errors.Join(t.tcp.Close(), t.udp.Close())
	t.loops.Wait()
	return err
}

type membershipConn struct {
	net.Conn
	stop func() bool
}

func (c membershipConn) Close() error {
	c.stop()
	return c.Conn.Close()
}
