package image

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestRetryAfterHeader(t *testing.T) {
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	date := func(d time.Duration) string { return now.Add(d).Format(http.TimeFormat) }
	for _, c := range []struct {
		status      int
		value, date string
		want        time.Duration
	}{
		{429, "30", "", 30 * time.Second},
		{503, "30", "", 30 * time.Second},
		{404, "30", "", 0},
		{429, "86400", "", MaxRetryAfter},
		{429, "99999999999999999999999", "", MaxRetryAfter},
		{429, date(time.Minute), "", time.Minute},
		{429, date(-59 * time.Minute), date(-time.Hour), time.Minute}, // the server's clock is behind
		{429, date(24 * time.Hour), "", MaxRetryAfter},
		{429, date(-time.Minute), "", 0},
		{429, "", "", 0},
		{429, "-5", "", 0},
		{429, "soon", "", 0},
	} {
		response := &http.Response{StatusCode: c.status, Header: http.Header{"Retry-After": {c.value}, "Date": {c.date}}}
		if got := parseRetryAfter(response, now); got != c.want {
			t.Errorf("%d with %q: got %s, want %s", c.status, c.value, got, c.want)
		}
	}
}

// limitingServer answers its first requests with 429.
type limitingServer struct {
	retryAfter        string
	limited, requests int
}

func (s *limitingServer) RoundTrip(*http.Request) (*http.Response, error) {
	response := &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("quota"))}
	if s.requests++; s.requests <= s.limited {
		response.StatusCode, response.Header = http.StatusTooManyRequests, http.Header{"Retry-After": {s.retryAfter}}
	}
	return response, nil
}

// expect sends a request through a gate, and checks the status and how many requests the server has received in total.
func (s *limitingServer) expect(t *testing.T, g *limitGate, status, requests int) {
	t.Helper()
	response, err := (&http.Client{Transport: g.wrapTransport(s)}).Get("https://registry.example/v2/")
	if err != nil {
		t.Fatal(err)
	}
	body, _ := io.ReadAll(response.Body)
	if response.StatusCode != status || s.requests != requests || s.requests > 0 && string(body) != "quota" {
		t.Errorf("got %d %q after %d requests, want %d after %d", response.StatusCode, body, s.requests, status, requests)
	}
}

func TestRateLimitEnds(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		limits, server := &rateLimits{}, &limitingServer{retryAfter: "60", limited: 1}
		server.expect(t, &limitGate{limits: limits}, 429, 1)
		time.Sleep(50 * time.Second)
		server.expect(t, &limitGate{limits: limits}, 429, 1)
		time.Sleep(10 * time.Second)
		server.expect(t, &limitGate{limits: limits}, 200, 2)
	})
}

// A short limit delays a request instead of failing it, but not for ever.
func TestShortRateLimit(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		(&limitingServer{retryAfter: "1", limited: 2}).expect(t, &limitGate{limits: &rateLimits{}}, 200, 3)
		(&limitingServer{retryAfter: "1", limited: 100}).expect(t, &limitGate{limits: &rateLimits{}}, 429, 4)
	})
}

// sharedLimits is the exchange of hosts that know each other's limits at once.
type sharedLimits struct {
	Exchange
	until map[string]time.Time
}

func (s sharedLimits) ShareRateLimit(l RateLimit)               { s.until[l.Server] = l.Until }
func (s sharedLimits) RateLimitedUntil(server string) time.Time { return s.until[server] }

func TestRateLimitOfAnotherHost(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		fleet := sharedLimits{until: map[string]time.Time{}}
		first, second := &limitGate{limits: &rateLimits{}}, &limitGate{limits: &rateLimits{}}
		first.shareWith(fleet)
		second.shareWith(fleet)
		(&limitingServer{retryAfter: "60", limited: 1}).expect(t, first, 429, 1)
		(&limitingServer{}).expect(t, second, 429, 0)
		if note := second.annotateError(io.EOF).Error(); !strings.Contains(note, "Retry-After from registry.example, received by another host") {
			t.Errorf("the note is %q", note)
		}
		(&limitingServer{}).expect(t, &limitGate{limits: second.limits}, 429, 0) // a tag lookup on the second host
	})
}
