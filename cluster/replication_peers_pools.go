package cluster

import (
	"context"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// poolLimits bounds the unused connections of a pool.
type poolLimits struct {
	perHost, total int
	idleTimeout    time.Duration
	// handshakeTimeout includes the dial. Replication waits long, because an aborted handshake wastes the CPU time of an overloaded host.
	handshakeTimeout time.Duration
	// shortCalls means that each request has a timeout, so that frequent keep-alive probes would only add to the idle traffic.
	shortCalls bool
}

var (
	// Each neighbour has a pool of its own. Regular comparisons keep its connection open.
	neighbourLimits = poolLimits{perHost: 1, total: 1, idleTimeout: 5 * time.Minute, handshakeTimeout: callTimeout + maxPatience, shortCalls: true}
	// Replication needs other hosts only for one comparison or a few statuses.
	occasionalLimits = poolLimits{perHost: 1, total: 4, idleTimeout: 2 * time.Second, handshakeTimeout: callTimeout + maxPatience, shortCalls: true}
	// Plain hosts fetch images and call doors. Doors also forward users' requests, some of them to all hosts.
	plainAPILimits = poolLimits{perHost: 3, total: 6, idleTimeout: time.Minute, handshakeTimeout: peerDialTimeout}
	doorAPILimits  = poolLimits{perHost: 3, total: 128, idleTimeout: time.Minute, handshakeTimeout: peerDialTimeout}
)

// pool is a set of connections.
type pool struct {
	*http.Transport
	turn chan struct{} // holds a value while a request uses the connection to a neighbour; nil in other pools
}

// awaitTurn waits until the connection to a neighbour is free, but only for a while: the other request may be large or stuck. A concurrent
// request needs a handshake for a connection that is not kept.
func (p pool) awaitTurn(ctx context.Context, limit time.Duration) (done func()) {
	if p.turn != nil && limit > 0 {
		select {
		case p.turn <- struct{}{}:
			return func() { <-p.turn }
		case <-time.After(limit):
		case <-ctx.Done():
		}
	}
	return func() {}
}

type dialFunc func(ctx context.Context, network, hostPort string, limits poolLimits) (net.Conn, error)

// connectionPools keeps connections to other hosts open between requests. Only those to the neighbours last, so that their number does not
// depend on the size of the fleet.
type connectionPools struct {
	dial            dialFunc
	api, occasional *http.Transport

	mu         sync.Mutex
	neighbours map[string]pool
}

func (c *connectionPools) open(dial dialFunc, door bool) {
	api := plainAPILimits
	if door {
		api = doorAPILimits
	}
	c.dial, c.neighbours = dial, map[string]pool{}
	c.api, c.occasional = c.newPool(api), c.newPool(occasionalLimits)
}

func (c *connectionPools) newPool(limits poolLimits) *http.Transport {
	return &http.Transport{
		DialTLSContext: func(ctx context.Context, network, hostPort string) (net.Conn, error) {
			return c.dial(ctx, network, hostPort, limits)
		},
		MaxIdleConnsPerHost: limits.perHost, MaxIdleConns: limits.total, IdleConnTimeout: limits.idleTimeout,
		DisableCompression: true, MaxResponseHeaderBytes: 64 << 10,
	}
}

// setNeighbours closes the connections to former neighbours; those in use close when their requests end.
func (c *connectionPools) setNeighbours(nodes []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for node, pool := range c.neighbours {
		if !slices.Contains(nodes, node) {
			delete(c.neighbours, node)
			go pool.CloseIdleConnections() // TLS may block while it sends its last message
		}
	}
	for _, node := range nodes {
		if _, known := c.neighbours[node]; !known {
			c.neighbours[node] = pool{c.newPool(neighbourLimits), make(chan struct{}, 1)}
		}
	}
}

func (c *connectionPools) forReplication(node string) pool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p, known := c.neighbours[node]; known {
		return p
	}
	return pool{Transport: c.occasional}
}

func (c *connectionPools) closeIdle() {
	pools := []*http.Transport{c.api, c.occasional}
	c.mu.Lock()
	for _, pool := range c.neighbours {
		pools = append(pools, pool.Transport)
	}
	c.mu.Unlock()
	for _, pool := range pools {
		pool.CloseIdleConnections()
	}
}
