package join

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/route"
)

const (
	// connectTimeout bounds the connection and the TLS handshake with one door, doorTimeout the whole request.
	connectTimeout  = 5 * time.Second
	doorTimeout     = 30 * time.Second
	maxResponseSize = 1 << 20
)

// Options replace the network and the clock in tests. The zero value uses the real ones.
type Options struct {
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	Now  func() time.Time
}

// Result is what a host needs to be a member of the fleet.
type Result struct {
	Fleet string
	// Kit holds the files for api.pki. The key of a door is not the one that was passed to Enroll.
	Kit pki.HostKit
	// RenewKey is the content of renew.key for a door; otherwise nil.
	RenewKey []byte
	// Seeds are the gossip addresses of the doors.
	Seeds           []string
	Door, Ephemeral bool
}

// Enroll asks the token's doors, one after the other, to admit a host. It sends the proof of the token only to a door of the token's fleet.
// To retry, pass the same key: for some minutes a name belongs to the first key that asked for it. The error is an *Error.
func Enroll(ctx context.Context, t Token, name string, key ed25519.PrivateKey, o Options) (*Result, error) {
	if err := CheckName(name); err != nil {
		return nil, Errorf(ReasonInvalid, "%v: set the hostname or node.name", err)
	}
	if t.Host != "" && t.Host != name {
		return nil, Errorf(ReasonInvalid, "token %s is for host %s, and this host is %s: set the hostname or node.name, or create another token", t.ID(), t.Host, name)
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: name}}, key)
	if err != nil {
		return nil, Errorf(ReasonInvalid, "cannot create a certificate request: %v", err)
	}
	if o.Dial == nil {
		o.Dial = new(net.Dialer).DialContext
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	e := enrollment{Options: o, token: t, key: key, csr: csr}
	var failures []*Error
	for _, door := range t.Doors {
		result, failure := e.ask(ctx, door)
		if failure == nil {
			return result, nil
		}
		switch failure.Reason {
		case ReasonInvalid, ReasonUnknown, ReasonExpired, ReasonNameTaken: // another door must not overrule these
			return nil, failure
		}
		failures = append(failures, failure)
	}
	return nil, e.summarize(failures)
}

type enrollment struct {
	Options
	token Token
	key   ed25519.PrivateKey
	csr   []byte
}

// summarize lists the failures of all doors. Its reason is that of the door that got furthest.
func (e enrollment) summarize(failures []*Error) *Error {
	order := []Reason{ReasonUnreachable, ReasonOtherFleet, ReasonRateLimited, ReasonUnavailable, ReasonClock}
	sum := &Error{Reason: ReasonUnreachable}
	var lines []string
	for _, f := range failures {
		if slices.Index(order, f.Reason) > slices.Index(order, sum.Reason) {
			sum.Reason = f.Reason
		}
		lines = append(lines, f.Message)
	}
	if sum.Reason != ReasonClock && e.Now().After(e.token.Expires) {
		lines = append(lines, "by this host's clock, "+Expired(e.token.ID(), e.token.Expires).Message)
	}
	sum.Message = strings.Join(lines, "; ")
	return sum
}

func (e enrollment) ask(ctx context.Context, door string) (*Result, *Error) {
	code, body, err := e.post(ctx, door)
	if refusal := (*Error)(nil); errors.As(err, &refusal) {
		return nil, refusal
	} else if err != nil {
		host, port, _ := net.SplitHostPort(door)
		return nil, Errorf(ReasonUnreachable, "cannot reach a door at %s (%v): check that picketd runs on %s and that TCP port %s is open", door, err, host, port)
	}
	if code != http.StatusOK {
		return nil, e.readRefusal(door, code, body)
	}
	result, err := e.readResponse(body)
	if err != nil {
		return nil, Errorf(ReasonUnavailable, "cannot use the response of the door at %s: %v: check picket status there", door, err)
	}
	return result, nil
}

// post sends the request on a connection of its own. It follows no redirect and uses no proxy.
func (e enrollment) post(ctx context.Context, door string) (code int, body []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, doorTimeout)
	defer cancel()
	conn, err := e.connect(ctx, door)
	if err != nil {
		return 0, nil, err
	}
	defer func() { _ = conn.Close() }()
	body, err = json.Marshal(Request{Token: e.token.ID(), Proof: e.token.proof(), CSR: e.csr, Time: e.Now()})
	if err != nil {
		return 0, nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+door+route.Join, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	transport := &http.Transport{DisableKeepAlives: true, DialTLSContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil }}
	res, err := transport.RoundTrip(req)
	if err != nil {
		return 0, nil, err
	}
	defer res.Body.Close()
	body, err = io.ReadAll(io.LimitReader(res.Body, maxResponseSize))
	return res.StatusCode, body, err
}

// connect returns a connection to a verified door of the token's fleet.
func (e enrollment) connect(ctx context.Context, door string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	raw, err := e.Dial(ctx, "tcp", door)
	if err != nil {
		return nil, err
	}
	conn := tls.Client(raw, &tls.Config{
		ServerName: pki.JoinServerName, MinVersion: tls.VersionTLS13, NextProtos: []string{"http/1.1"},
		InsecureSkipVerify: true, // there is no ca.crt yet: verifyDoor uses the pins
		VerifyConnection:   func(state tls.ConnectionState) error { return e.verifyDoor(door, state.PeerCertificates) },
	})
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return conn, nil
}

func (e enrollment) verifyDoor(door string, chain []*x509.Certificate) error {
	cert, now := chain[0], e.Now()
	switch err := pki.VerifyDoor(chain, e.token.Authorities); {
	case err != nil:
		return Errorf(ReasonOtherFleet, "%s is not a door of the token's fleet %q: %v: create another token with picket token create on a door", door, e.token.Fleet, err)
	case now.Before(cert.NotBefore) || now.After(cert.NotAfter):
		return Errorf(ReasonClock, "this host's clock shows %s, and the certificate of the door at %s is valid from %s to %s: set the clock (timedatectl set-ntp true), or renew that certificate",
			formatTime(now), door, formatTime(cert.NotBefore), formatTime(cert.NotAfter))
	}
	return nil
}

func (e enrollment) readRefusal(door string, code int, body []byte) *Error {
	refusal := new(Error)
	switch err := json.Unmarshal(body, refusal); {
	case err != nil || refusal.Time.IsZero():
		return Errorf(ReasonUnavailable, "the door at %s responded with HTTP status %d: check picket status there", door, code)
	case (refusal.Reason == ReasonUnknown || refusal.Reason == ReasonRateLimited) && refusal.Time.After(e.token.Expires):
		return Expired(e.token.ID(), e.token.Expires) // expired tokens are removed
	}
	refusal.Message = fmt.Sprintf("the door at %s rejected the request: %s", door, refusal.Message)
	return refusal
}

func (e enrollment) readResponse(body []byte) (*Result, error) {
	var r Response
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, err
	}
	keys, err := e.keys(r)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(r.Certificate, keys.Host)
	if err != nil {
		return nil, err
	}
	gossip, err := pki.ParseGossipKeys(r.GossipKeys)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", pki.FileGossipKeys, err)
	}
	groups := pair.Leaf.Subject.Organization
	return &Result{
		Fleet: e.token.Fleet, Kit: pki.HostKit{CA: r.CA, Pair: pki.Pair{Cert: r.Certificate, Key: keys.Host}, Gossip: gossip}, RenewKey: keys.Renew, Seeds: r.Seeds,
		Door: slices.Contains(groups, pki.GroupDoors), Ephemeral: slices.Contains(groups, pki.GroupEphemeral),
	}, nil
}

// keys returns the sealed keys of a door, or else the host's own key.
func (e enrollment) keys(r Response) (doorKeys, error) {
	if len(r.Sealed) > 0 {
		return e.token.unseal(r.Sealed)
	}
	der, err := x509.MarshalPKCS8PrivateKey(e.key)
	return doorKeys{Host: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})}, err
}
