package image

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// MaxRetryAfter bounds the time for which one Retry-After header stops requests.
	MaxRetryAfter = 10 * time.Minute
	// shortRetryAfter is how long a pull or a tag lookup waits for rate limits in total. If a limit lasts longer, it fails.
	shortRetryAfter = 3 * time.Second
	// limitBodySize bounds the stored part of a response with Retry-After, in bytes.
	limitBodySize = 2 << 10
)

// RateLimit is the time until which a registry or mirror asked, with Retry-After, to receive no requests.
type RateLimit struct {
	Server string // host and port, as in its URL
	Until  time.Time
}

// RateLimitSharer is an Exchange that shares rate limits with the other hosts that pull the image.
type RateLimitSharer interface {
	// ShareRateLimit reports a limit that this host received from a server.
	ShareRateLimit(RateLimit)
	// RateLimitedUntil returns the end of the limit that hosts reported for a server, or the zero time.
	RateLimitedUntil(server string) time.Time
}

// limit is a rate limit with the response that is repeated while the limit lasts.
type limit struct {
	RateLimit
	status int
	body   []byte
	shared bool // another host received it
}

func (l limit) replayResponse(request *http.Request) *http.Response {
	return &http.Response{
		StatusCode: l.status, Status: fmt.Sprintf("%d %s", l.status, http.StatusText(l.status)), Header: http.Header{},
		Body: io.NopCloser(bytes.NewReader(l.body)), ContentLength: int64(len(l.body)), Request: request,
	}
}

func (l limit) String() string {
	receiver := ""
	if l.shared {
		receiver = ", received by another host"
	}
	return fmt.Sprintf("waiting until %s (Retry-After from %s%s)", l.Until.UTC().Format(time.RFC3339), l.Server, receiver)
}

// rateLimits are the limits that this host obeys, for all images. It is safe for concurrent use.
type rateLimits struct {
	mu       sync.Mutex
	byServer map[string]limit
}

// add stores a limit unless the server has one that lasts about as long: a limit that returns from other hosts ends slightly later.
func (r *rateLimits) add(l limit) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(r.byServer, func(_ string, l limit) bool { return !l.Until.After(now) })
	known, ok := r.byServer[l.Server]
	if !l.Until.After(now) || (ok && l.Until.Sub(known.Until) < time.Second) {
		return
	}
	if r.byServer == nil {
		r.byServer = map[string]limit{}
	}
	r.byServer[l.Server] = l
}

func (r *rateLimits) activeLimit(server string) (limit, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.byServer[server]
	return l, l.Until.After(time.Now())
}

// limitGate applies the host's rate limits to the requests of one pull or tag lookup.
type limitGate struct {
	limits *rateLimits // nil: none apply

	mu     sync.Mutex
	sharer RateLimitSharer // nil: there are no other hosts
	waited time.Time       // when a request first met a limit
	last   limit           // the last limit that failed a request
}

// shareWith makes the gate exchange limits with other hosts, if the exchange supports that.
func (g *limitGate) shareWith(exchange Exchange) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sharer, _ = exchange.(RateLimitSharer)
}

// activeLimit syncs a server's limit with the peers and returns it. A peer's limit is not passed on, so that it cannot circulate.
func (g *limitGate) activeLimit(server string) (limit, bool) {
	g.mu.Lock()
	sharer := g.sharer
	g.mu.Unlock()
	if sharer == nil {
		return g.limits.activeLimit(server)
	}
	g.limits.add(limit{RateLimit: RateLimit{server, sharer.RateLimitedUntil(server)}, status: http.StatusTooManyRequests, shared: true})
	l, ok := g.limits.activeLimit(server)
	if ok && !l.shared {
		sharer.ShareRateLimit(l.RateLimit)
	}
	return l, ok
}

// waitFor waits until a limit is over, if that is soon. Otherwise it reports false.
func (g *limitGate) waitFor(ctx context.Context, l limit) (over bool, err error) {
	g.mu.Lock()
	if g.waited.IsZero() {
		g.waited = time.Now()
	}
	short := l.Until.Sub(g.waited) <= shortRetryAfter
	if !short {
		g.last = l
	}
	g.mu.Unlock()
	if !short {
		return false, nil
	}
	select {
	case <-time.After(time.Until(l.Until)):
		return true, nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// annotateError adds to the error of a pull or tag lookup the limit that failed one of its requests, if there is one.
func (g *limitGate) annotateError(err error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.last.Until.After(time.Now()) {
		return err
	}
	return &limitedError{err, g.last}
}

// limitedError is an error with the rate limit that caused it. The limit comes first in its text, because summaries are shortened.
type limitedError struct {
	cause error
	limit limit
}

func (e *limitedError) Error() string { return e.limit.String() + ": " + e.cause.Error() }
func (e *limitedError) Unwrap() error { return e.cause }

// wrapTransport returns a transport that sends no request to a server during its limit, and repeats the server's response instead. containerd's
// resolver then does the same as for the real response: it continues with the next mirror, or fails.
func (g *limitGate) wrapTransport(base http.RoundTripper) http.RoundTripper {
	if g.limits == nil {
		return base
	}
	return &limitedTransport{g, base}
}

type limitedTransport struct {
	gate *limitGate
	base http.RoundTripper
}

func (t *limitedTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	// A limit of the storage to which a registry redirects counts as the registry's.
	first := request
	for first.Response != nil {
		first = first.Response.Request
	}
	server := first.URL.Host
	for {
		if l, ok := t.gate.activeLimit(server); ok {
			over, err := t.gate.waitFor(request.Context(), l)
			if err != nil {
				return nil, err
			}
			if !over {
				return l.replayResponse(request), nil
			}
			continue
		}
		response, err := t.base.RoundTrip(request)
		if err != nil {
			return nil, err
		}
		wait := parseRetryAfter(response, time.Now())
		if wait <= 0 {
			return response, nil
		}
		body, _ := io.ReadAll(io.LimitReader(response.Body, limitBodySize)) // it only adds to the error's text
		_ = response.Body.Close()
		t.gate.limits.add(limit{RateLimit: RateLimit{server, time.Now().Add(wait)}, status: response.StatusCode, body: body})
		if request.GetBody != nil { // a request for a token has a body
			request = request.Clone(request.Context())
			request.Body, err = request.GetBody()
			if err != nil {
				return nil, err
			}
		}
	}
}

// parseRetryAfter returns 0 or a delay from one second to MaxRetryAfter. Dates are relative to the Date header, as clocks may differ.
func parseRetryAfter(response *http.Response, now time.Time) time.Duration {
	if response.StatusCode != http.StatusTooManyRequests && response.StatusCode != http.StatusServiceUnavailable {
		return 0
	}
	value := strings.TrimSpace(response.Header.Get("Retry-After"))
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil || errors.Is(err, strconv.ErrRange) {
		return min(time.Duration(seconds)*time.Second, MaxRetryAfter)
	}
	until, err := http.ParseTime(value)
	if err != nil {
		return 0
	}
	if date, err := http.ParseTime(response.Header.Get("Date")); err == nil {
		now = date
	}
	if !until.After(now) {
		return 0
	}
	return min(max(until.Sub(now), time.Second), MaxRetryAfter)
}
