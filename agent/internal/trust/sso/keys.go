package sso

import (
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/internal/sys/outbound"
)

const (
	// minFetchInterval bounds the requests that tokens with unknown keys cause.
	minFetchInterval = 5 * time.Second
	// keyWait is how long such a token waits for the keys.
	keyWait      = 700 * time.Millisecond
	fetchTimeout = 10 * time.Second
	maxResponse  = 1 << 20
)

// keySet has the last keys that an issuer has published. It replaces oidc.RemoteKeySet, which asks the issuer for every bad token, and
// accepts a withdrawn key until then. It is safe for concurrent use.
type keySet struct {
	issuer Issuer
	host   outbound.Host
	send   func(*http.Request) (*http.Response, error) // replaces the network; nil except in tests

	mu      sync.Mutex
	keys    []crypto.PublicKey
	err     error         // of the last fetch
	began   time.Time     // when the last fetch began
	fetched chan struct{} // closed when it has ended
}

// VerifySignature implements oidc.KeySet.
func (s *keySet) VerifySignature(ctx context.Context, token string) ([]byte, error) {
	if payload, err := s.verifyWithKnown(ctx, token); err == nil {
		return payload, nil
	}
	select {
	case <-s.refresh():
	case <-time.After(keyWait):
	}
	return s.verifyWithKnown(ctx, token)
}

func (s *keySet) hasKeys() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.keys) > 0
}

// checkStillSigned returns an error if the key of a verified token is no longer known. After a change of caFile, it accepts the token
// until a fetch has succeeded.
func (s *keySet) checkStillSigned(token string) error {
	if !s.hasKeys() {
		return nil
	}
	_, err := s.verifyWithKnown(context.Background(), token)
	return err
}

func (s *keySet) verifyWithKnown(ctx context.Context, token string) ([]byte, error) {
	s.mu.Lock()
	known, failure := oidc.StaticKeySet{PublicKeys: s.keys}, s.err
	s.mu.Unlock()
	payload, err := known.VerifySignature(ctx, token)
	switch {
	case err == nil:
		return payload, nil
	case failure != nil:
		return nil, errors.New("no known key has signed it, and this door cannot get the issuer's keys; see picket status")
	}
	return nil, errors.New("no key of the issuer has signed it")
}

// refresh fetches the keys, unless a fetch is running or has just begun. The result is closed when that fetch has ended.
func (s *keySet) refresh() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fetched != nil && (time.Since(s.began) < minFetchInterval || !chans.IsClosed(s.fetched)) {
		return s.fetched
	}
	fetched := make(chan struct{})
	s.began, s.fetched = time.Now(), fetched
	go func() {
		defer close(fetched)
		keys, err := s.fetch()
		s.mu.Lock()
		defer s.mu.Unlock()
		s.err = err
		if err == nil {
			s.keys = keys
		}
	}()
	return fetched
}

// problem returns why the last fetch has failed.
func (s *keySet) problem() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.err == nil:
		return nil
	case len(s.keys) > 0:
		return fmt.Errorf("cannot get the keys of %s, so only tokens with known keys work: %w", s.issuer.URL, s.err)
	}
	return fmt.Errorf("cannot get the keys of %s, so its users cannot log in at this door: %w", s.issuer.URL, s.err)
}

func (s *keySet) fetch() ([]crypto.PublicKey, error) {
	ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout)
	defer cancel()
	client, err := s.newClient()
	if err != nil {
		return nil, err
	}
	provider, err := oidc.NewProvider(oidc.ClientContext(ctx, client), s.issuer.URL)
	if err != nil {
		return nil, err
	}
	var discovered struct {
		Keys string `json:"jwks_uri"`
	}
	if err := provider.Claims(&discovered); err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, discovered.Keys, nil)
	if err != nil {
		return nil, err
	}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s responds with %s", discovered.Keys, response.Status)
	}
	return decodeKeys(response.Body)
}

// decodeKeys skips the keys of unknown types and those for encryption, as RFC 7517 asks.
func decodeKeys(body io.Reader) (keys []crypto.PublicKey, err error) {
	var set struct{ Keys []json.RawMessage }
	if err := json.NewDecoder(body).Decode(&set); err != nil {
		return nil, fmt.Errorf("cannot decode the keys: %w", err)
	}
	for _, text := range set.Keys {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(text) == nil && key.IsPublic() && key.Use != "enc" {
			keys = append(keys, key.Key)
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("it publishes no key for signatures")
	}
	return keys, nil
}

// newClient reads the CAs for each fetch, so that their file may change.
func (s *keySet) newClient() (*http.Client, error) {
	if s.send != nil {
		return &http.Client{Transport: guardedTransport(s.send)}, nil
	}
	transport := outbound.Transport{Host: s.host}
	if file := s.issuer.CAFile; file != "" {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("caFile: %w", err)
		}
		transport.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		if !transport.TLS.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("caFile: %s has no certificate in PEM", file)
		}
	}
	return &http.Client{Transport: guardedTransport(transport.RoundTrip)}, nil
}

// guardedTransport refuses plain HTTP, also after a redirect, and limits the size of responses.
type guardedTransport func(*http.Request) (*http.Response, error)

func (send guardedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := checkURL(r.URL.String()); err != nil {
		return nil, err
	}
	response, err := send(r)
	if err == nil {
		response.Body = http.MaxBytesReader(nil, response.Body, maxResponse)
	}
	return response, err
}
