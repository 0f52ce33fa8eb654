package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"

	"k8s.io/client-go/rest"
)

// maxAttempts limits the doors at which one request is tried.
const maxAttempts = 3

// Configure makes a client configuration use the current door, and fail over. Streams such as exec and port-forward have transports of
// their own, and stay with the door that is current now: call Connect first.
func (c *Client) Configure(config *rest.Config) {
	if s := c.current.Load(); s != nil {
		setDoor(config, s.door)
	}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return transport{client: c, streams: next} })
}

type transport struct {
	client  *Client
	streams http.RoundTripper
}

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if isStream(r) {
		return t.streams.RoundTrip(r)
	}
	s, err := t.client.replace(r.Context(), nil, nil)
	if err != nil {
		return nil, err
	}
	for attempt, body := 1, r.Body; ; attempt++ {
		response, connected, err := s.send(r, body)
		if err == nil || r.Context().Err() != nil {
			return response, err
		}
		if connected && r.Method != http.MethodGet && r.Method != http.MethodHead {
			return nil, fmt.Errorf("%w: the change may have reached door %s, so it is not repeated: check the result before you try again", err, describe(s.door))
		}
		next, checkErr := t.client.check(r.Context(), s)
		if checkErr != nil {
			return nil, checkErr
		}
		if next == s || attempt == maxAttempts {
			return nil, err
		}
		var rewound bool
		body, rewound = rewind(r)
		if !rewound {
			return nil, err
		}
		s = next
	}
}

// isStream reports whether a request upgrades its connection. client-go's transports add the Upgrade header only later.
func isStream(r *http.Request) bool {
	return r.Header.Get("Upgrade") != "" || r.Header.Get("X-Stream-Protocol-Version") != "" || r.Header.Get("Sec-WebSocket-Protocol") != ""
}

// rewind returns the body for another attempt, if the request can provide it again.
func rewind(r *http.Request) (body io.ReadCloser, ok bool) {
	if r.Body == nil || r.Body == http.NoBody {
		return r.Body, true
	}
	if r.GetBody == nil {
		return nil, false
	}
	body, err := r.GetBody()
	return body, err == nil
}

var errReplaced = errors.New("the door stopped responding")

// send sends a request to the session's door, and aborts it when the session ends. If connected is false, nothing was sent.
func (s *session) send(r *http.Request, body io.ReadCloser) (response *http.Response, connected bool, err error) {
	var gotConn atomic.Bool
	ctx, cancel := context.WithCancel(r.Context())
	stop := context.AfterFunc(s.ended, cancel)
	release := func() { stop(); cancel() }
	r = r.Clone(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { gotConn.Store(true) }}))
	r.URL.Host, r.Host, r.Body = s.door.Address, "", body
	response, err = s.RoundTrip(r)
	if err != nil {
		release()
		return nil, gotConn.Load(), s.explain(err)
	}
	response.Body = sessionBody{response.Body, s, release}
	return response, true, nil
}

// explain replaces the error of a request that was aborted with the session.
func (s *session) explain(err error) error {
	if errors.Is(err, context.Canceled) && s.ended.Err() != nil {
		return errReplaced
	}
	return err
}

type sessionBody struct {
	io.ReadCloser
	session *session
	release func()
}

func (b sessionBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	return n, b.session.explain(err)
}

func (b sessionBody) Close() error {
	defer b.release()
	return b.ReadCloser.Close()
}
