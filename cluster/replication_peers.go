package cluster

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"sync"
	"syscall"
	"time"

	"github.com/picketd/picket/internal/pki"
)

// peerDialTimeout bounds connecting to another host.
const peerDialTimeout = 3 * time.Second

// PeersConfig configures the connections to other hosts.
type PeersConfig struct {
	// Identity is called for every connection, so that new certificates take effect.
	Identity func() *pki.Identity
	Roster   *Roster
	// Address returns host:port of a host's API, or false if it is unknown. A wrong address does no harm: the certificate is
	// checked.
	Address func(node string) (string, bool)
	// Heard is called when a host has answered; it may be nil.
	Heard func(node string, at time.Time)
	// Dial is for tests; nil is the default.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// Peers holds the connections to other hosts' APIs. They use mutual TLS, verify the node's name, and refuse deleted hosts.
type Peers struct {
	config PeersConfig
	pools  connectionPools
	trust  *certificates

	mu         sync.Mutex
	identity   *pki.Identity // of the open connections
	identities int           // number of identities so far
}

// NewPeers does not connect yet.
func NewPeers(config PeersConfig) *Peers {
	if config.Dial == nil {
		config.Dial = (&net.Dialer{KeepAliveConfig: keepAlive, Control: setUserTimeout}).DialContext
	}
	p := &Peers{config: config, trust: &certificates{identity: config.Identity, trusted: map[[sha256.Size]byte]trustedCertificate{}}}
	p.pools.open(p.dialTLS, config.Identity().Door())
	return p
}

// After a power failure a host sends nothing. A followed log or an exec must then end soon, not after TCP's 15 minutes. Keep-alive probes
// detect this on idle connections, TCP_USER_TIMEOUT while data is unacknowledged.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 5 * time.Second, Count: 3}

// slowKeepAlive is longer than the 15 s of the other host's listener, so that only one end probes.
var slowKeepAlive = net.KeepAliveConfig{Enable: true, Idle: 20 * time.Second, Interval: 5 * time.Second, Count: 3}

const userTimeout = 15 * time.Second

func setUserTimeout(_, _ string, c syscall.RawConn) error {
	const tcpUserTimeout = 0x12 // linux/tcp.h, in milliseconds; package syscall does not define it
	var err error
	if e := c.Control(func(fd uintptr) {
		err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, int(userTimeout.Milliseconds()))
	}); e != nil {
		return e
	}
	return err
}

// Close closes the unused connections.
func (p *Peers) Close() { p.pools.closeIdle() }

// Caller returns the host of a client certificate. The connection was verified when it was opened, but may be old: Caller also
// refuses certificates that have expired or were replaced since, or whose authority is no longer trusted.
func (p *Peers) Caller(cert *x509.Certificate) (Signer, error) {
	t, err := p.trust.verifyCertificate(cert.Raw)
	if err == nil {
		err = p.checkCertificate(cert, t.signer.Node)
	}
	if err != nil {
		return Signer{}, err
	}
	if p.config.Heard != nil {
		p.config.Heard(t.signer.Node, time.Now())
	}
	return t.signer, nil
}

// Transport returns a transport that sends all requests to a host's API, whatever their URL's scheme and host.
func (p *Peers) Transport(node string) (http.RoundTripper, error) {
	return p.transport(node, p.pools.api)
}

func (p *Peers) transport(node string, pool *http.Transport) (http.RoundTripper, error) {
	if s, ok := p.config.Roster.Standing(node); ok && s.State == RosterDeleted {
		return nil, fmt.Errorf("%s was deleted from the fleet", node)
	}
	if _, ok := p.config.Address(node); !ok {
		return nil, fmt.Errorf("the address of %s is unknown: no gossip has been received from it since picketd started", node)
	}
	return peerTransport{peers: p, pool: pool, node: node}, nil
}

type peerTransport struct {
	peers *Peers
	pool  *http.Transport
	node  string
}

func (t peerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	identity, theirs := t.peers.currentIdentity(), t.peers.config.Roster.newestIssued(t.node)
	r = r.Clone(r.Context())
	// The port is not dialled. It separates connections with different certificates of either host: new requests use the newest.
	r.URL.Scheme, r.URL.Host = "https", net.JoinHostPort(t.node, fmt.Sprintf("%d%012d", identity, theirs))
	r.Host = cmp.Or(r.Host, t.node)
	res, err := t.pool.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if t.peers.config.Heard != nil {
		t.peers.config.Heard(t.node, time.Now())
	}
	return res, nil
}

// currentIdentity returns the number of this host's identity, from 1. After a change it closes the idle connections.
func (p *Peers) currentIdentity() int {
	id := p.config.Identity()
	p.mu.Lock()
	changed := p.identity != id
	if changed {
		p.identity = id
		p.identities++
	}
	identities := p.identities
	p.mu.Unlock()
	if changed {
		p.pools.closeIdle()
	}
	return identities
}

// dialTLS connects to the node in the URL's host.
func (p *Peers) dialTLS(ctx context.Context, network, hostPort string, limits poolLimits) (net.Conn, error) {
	node, _, err := net.SplitHostPort(hostPort)
	if err != nil {
		return nil, err
	}
	address, ok := p.config.Address(node)
	if !ok {
		return nil, fmt.Errorf("the address of %s is unknown", node)
	}
	ctx, cancel := context.WithTimeout(ctx, limits.handshakeTimeout)
	defer cancel()
	dialCtx, cancelDial := context.WithTimeout(ctx, peerDialTimeout)
	defer cancelDial()
	raw, err := p.config.Dial(dialCtx, network, address)
	if err != nil {
		return nil, err
	}
	if tcp, ok := raw.(*net.TCPConn); ok && limits.shortCalls {
		_ = tcp.SetKeepAliveConfig(slowKeepAlive) // a failure leaves the frequent probes
	}
	conn := tls.Client(raw, p.tlsConfig(node))
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("%s at %s: %w", node, address, err), raw.Close())
	}
	cert := conn.ConnectionState().PeerCertificates[0]
	return peerConn{Conn: conn, check: func() error { return p.checkOpen(cert, node) }}, nil
}

// peerConn closes itself when the host is deleted or its certificate expires.
type peerConn struct {
	*tls.Conn
	check func() error
}

func (c peerConn) Write(b []byte) (int, error) {
	if err := c.check(); err != nil {
		return 0, errors.Join(err, c.Close())
	}
	return c.Conn.Write(b)
}

func (p *Peers) tlsConfig(node string) *tls.Config {
	id := p.config.Identity()
	return &tls.Config{
		Certificates: []tls.Certificate{id.Certificate}, RootCAs: id.Authorities, ServerName: node, MinVersion: tls.VersionTLS13,
		NextProtos: []string{"http/1.1"}, // needed for upgraded connections
		VerifyConnection: func(state tls.ConnectionState) error {
			cert := state.PeerCertificates[0]
			by, err := signerOf(cert)
			if err == nil {
				err = id.Vouches(cert, state.VerifiedChains)
			}
			switch {
			case err != nil:
				return err
			case by.Node != node: // a certificate may also be valid for other names
				return fmt.Errorf("its certificate is for %s, not for %s", by.Node, node)
			}
			return p.checkCertificate(cert, node)
		},
	}
}

// refusedError is a response from another host with a status other than 2xx.
type refusedError struct {
	text string
	code int
}

func (e *refusedError) Error() string { return e.text }

// post sends a message to a host and returns the response body, of at most limit bytes.
func (p *Peers) post(ctx context.Context, node, path string, body []byte, limit int64) ([]byte, error) {
	answer, _, err := p.doRequest(ctx, node, peerRequest{path: path, body: body, limit: limit})
	return answer, err
}

type peerRequest struct {
	path   string
	header http.Header // may be nil
	body   []byte
	limit  int64         // of the response body, in bytes
	wait   time.Duration // how long the request may wait for a connection that is in use
	// compress asks for a compressed response. It is only for bulk fetches: sizes that an observer can provoke at will could reveal Secrets.
	compress bool
}

// doRequest is post with headers.
func (p *Peers) doRequest(ctx context.Context, node string, req peerRequest) ([]byte, http.Header, error) {
	pool := p.pools.forReplication(node)
	defer pool.awaitTurn(ctx, req.wait)()
	t, err := p.transport(node, pool.Transport)
	if err != nil {
		return nil, nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+node+req.path, bytes.NewReader(req.body))
	if err != nil {
		return nil, nil, err
	}
	maps.Copy(r.Header, req.header)
	r.Header["User-Agent"] = nil // saves bytes
	if req.compress {
		r.Header.Set("Accept-Encoding", "gzip")
	}
	res, err := t.RoundTrip(r)
	if err != nil {
		return nil, nil, fmt.Errorf("request to %s failed: %w", node, err)
	}
	defer res.Body.Close()
	answer, err := readResponse(res, req.limit+1)
	switch {
	case err != nil:
		return nil, nil, fmt.Errorf("cannot read the response from %s: %w", node, err)
	case res.StatusCode/100 != 2:
		return nil, nil, &refusedError{fmt.Sprintf("%s responded with %s: %.200s", node, res.Status, answer), res.StatusCode}
	case int64(len(answer)) > req.limit:
		return nil, nil, fmt.Errorf("the response from %s is larger than %d bytes", node, req.limit)
	}
	return answer, res.Header, nil
}

// readResponse returns at most limit bytes of a response's body, after decompression.
func readResponse(res *http.Response, limit int64) (_ []byte, err error) {
	body := io.LimitReader(res.Body, limit)
	if res.Header.Get("Content-Encoding") == "gzip" {
		body, err = gzip.NewReader(body)
		if err != nil {
			return nil, err
		}
	}
	return io.ReadAll(io.LimitReader(body, limit))
}

// PathRenew is where a host requests the renewal of the connection's client certificate. The agent serves it, not the Replication.
const PathRenew = PeerPath + "renew"

// AskRenewal asks a host to renew this host's certificate, and returns the renewed certificate (DER).
func (p *Peers) AskRenewal(ctx context.Context, node string) ([]byte, error) {
	return p.post(ctx, node, PathRenew, nil, maxCredentialLength)
}

// postToAddress posts a message to any host at an address whose certificate the fleet's authorities have signed.
func (p *Peers) postToAddress(ctx context.Context, address, path string, body []byte) error {
	id := p.config.Identity()
	// net/http lets a dial and a handshake continue when their request is cancelled.
	dial := func(_ context.Context, network, address string) (net.Conn, error) {
		return p.config.Dial(ctx, network, address)
	}
	transport := &http.Transport{DialContext: dial, TLSHandshakeTimeout: peerDialTimeout, DisableKeepAlives: true, TLSClientConfig: &tls.Config{
		Certificates: []tls.Certificate{id.Certificate}, MinVersion: tls.VersionTLS13,
		InsecureSkipVerify: true, // the host's name is not known: VerifyConnection checks the rest
		VerifyConnection: func(state tls.ConnectionState) error {
			cert := state.PeerCertificates[0]
			chains, err := cert.Verify(x509.VerifyOptions{Roots: id.Authorities})
			if err != nil {
				return err
			}
			_, err = signerOf(cert)
			return errors.Join(err, id.Vouches(cert, chains))
		},
	}}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+address+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	res, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	return res.Body.Close()
}
