// Package limit bounds how many requests, connections and bytes of bodies a server has at once, in total and for each client.
package limit

import (
	"net"
	"sync"
)

// clientShareDivisor restricts a single client to a fraction of each limit.
const clientShareDivisor = 4

// Limiter bounds how many requests or connections are served at once, in total and for each client.
type Limiter struct {
	max, share int

	mu       sync.Mutex
	used     int
	byClient map[string]int // used slots
	released chan struct{}  // closed at the next release; nil while there are no waiters
}

// New returns a limiter with the given total number of slots, of which each client may use a fraction.
func New(all int) *Limiter { return NewWithShare(all, all/clientShareDivisor) }

// NewWithShare returns a limiter with the given total number of slots, of which each client may use share.
func NewWithShare(all, share int) *Limiter {
	return &Limiter{max: all, share: share, byClient: map[string]int{}}
}

// Acquire takes a slot without blocking. It returns false if the client's limit or the total limit is reached. Call release once.
func (p *Limiter) Acquire(client string) (release func(), ok bool) {
	if ok, _ := p.tryAcquire(client, 1); !ok {
		return nil, false
	}
	return func() { p.release(client, 1) }, true
}

// tryAcquire takes n slots. If they are not free, it returns a channel that is closed when some are released.
func (p *Limiter) tryAcquire(client string, n int) (ok bool, released <-chan struct{}) {
	if n == 0 {
		return true, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used+n > p.max || p.byClient[client]+n > p.share {
		if p.released == nil {
			p.released = make(chan struct{})
		}
		return false, p.released
	}
	p.used += n
	p.byClient[client] += n
	return true, nil
}

func (p *Limiter) release(client string, n int) {
	if n == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used -= n
	p.byClient[client] -= n
	if p.byClient[client] == 0 {
		delete(p.byClient, client)
	}
	if p.released != nil {
		close(p.released)
		p.released = nil
	}
}

// Listen returns a listener that closes new connections over the limit. It identifies clients by IP address, because TLS comes later.
func (p *Limiter) Listen(l net.Listener) net.Listener { return &limitedListener{l, p} }

type limitedListener struct {
	net.Listener
	limiter *Limiter
}

func (g *limitedListener) Accept() (net.Conn, error) {
	for {
		conn, err := g.Listener.Accept()
		if err != nil {
			return nil, err
		}
		host, _, err := net.SplitHostPort(conn.RemoteAddr().String())
		if err != nil {
			host = conn.RemoteAddr().String()
		}
		if release, ok := g.limiter.Acquire(host); ok {
			return &limitedConn{Conn: conn, release: sync.OnceFunc(release)}, nil
		}
		_ = conn.Close() // the client sees a closed connection
	}
}

// limitedConn releases its slot when it is closed.
type limitedConn struct {
	net.Conn
	release func()
}

// NetConn returns the underlying connection, as tls.Conn does.
func (c *limitedConn) NetConn() net.Conn { return c.Conn }

func (c *limitedConn) Close() error {
	c.release()
	return c.Conn.Close()
}
