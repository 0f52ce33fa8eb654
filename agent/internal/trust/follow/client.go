package follow

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/internal/protocol/route"
)

const (
	dialTimeout    = 3 * time.Second
	requestTimeout = 15 * time.Second
)

// errNoAnswer reports that no TCP connection could be opened.
var errNoAnswer = errors.New("no response")

// refusal is a response other than 200.
type refusal struct {
	code int
	text string
}

func (r *refusal) Error() string {
	return fmt.Sprintf("the door responded with status %d: %.300q", r.code, r.text)
}

// askKeys asks the door at an address over mutual TLS.
func askKeys(ctx context.Context, f *fleet.Connection, address string) (update, error) {
	config := &tls.Config{
		Certificates: []tls.Certificate{f.Identity().Certificate}, MinVersion: tls.VersionTLS13,
		InsecureSkipVerify: true, // any door may answer; it is verified below, before anything is sent
	}
	return post(ctx, f, address, PathKeys, config, func(state *tls.ConnectionState) (any, error) {
		by, err := f.Peers.Caller(state.PeerCertificates[0])
		if err == nil && !by.Door {
			err = fmt.Errorf("%s is not a door", by.Node)
		}
		return nil, err
	})
}

// askReturn asks the server at an address without verifying it. The request has no secret, and the caller verifies the answer.
func askReturn(ctx context.Context, f *fleet.Connection, address string) (update, error) {
	id := f.Identity()
	key, ok := id.Certificate.PrivateKey.(ed25519.PrivateKey)
	if !ok {
		return update{}, errors.New("this host's key is not an ed25519 key")
	}
	config := &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true}
	return post(ctx, f, address, route.Return, config, func(state *tls.ConnectionState) (any, error) {
		challenge, err := returnChallenge(state, id.Node())
		return returnRequest{Node: id.Node(), Signature: ed25519.Sign(key, challenge)}, err
	})
}

// post sends one request on a new connection. body is called after the handshake.
func post(ctx context.Context, f *fleet.Connection, address, path string, config *tls.Config, body func(*tls.ConnectionState) (any, error)) (u update, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	raw, err := dial(ctx, f, address)
	if err != nil {
		return u, fmt.Errorf("%w: %w", errNoAnswer, err)
	}
	context.AfterFunc(ctx, func() { _ = raw.Close() })
	conn := tls.Client(raw, config)
	if err := conn.Handshake(); err != nil {
		return u, err
	}
	state := conn.ConnectionState()
	message, err := body(&state)
	if err != nil {
		return u, err
	}
	text, _ := json.Marshal(message) // never fails for these types
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+address+path, bytes.NewReader(text))
	if err == nil {
		err = req.Write(conn)
	}
	if err != nil {
		return u, err
	}
	res, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, maxUpdate)), req)
	if err != nil {
		return u, err
	}
	defer res.Body.Close()
	text, err = io.ReadAll(res.Body)
	if err != nil {
		return u, err
	}
	if res.StatusCode != http.StatusOK {
		return u, &refusal{res.StatusCode, string(bytes.TrimSpace(text))}
	}
	err = json.Unmarshal(text, &u)
	return u, err
}

func dial(ctx context.Context, f *fleet.Connection, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	if f.Wire.Dial != nil {
		return f.Wire.Dial(ctx, "tcp", address)
	}
	return (&net.Dialer{}).DialContext(ctx, "tcp", address)
}
