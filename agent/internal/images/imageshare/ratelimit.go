package imageshare

import (
	"time"

	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/runtime"
)

const (
	// maxLimits bounds the servers whose rate limits are kept for one image, and maxServer a server's name in bytes.
	maxLimits = 16
	maxServer = 300
)

// rateLimit is a server's Retry-After in a report or a response. It is a duration, because the hosts' clocks may differ.
type rateLimit struct {
	Server       string `json:"server"`
	Milliseconds int64  `json:"ms"` // that remain
}

func limitUntil(server string, end, now time.Time) rateLimit {
	return rateLimit{server, (end.Sub(now) + time.Millisecond - 1).Milliseconds()}
}

func (l rateLimit) endTime(now time.Time) time.Time {
	return now.Add(time.Duration(min(max(l.Milliseconds, 0), runtime.MaxImageRateLimit.Milliseconds())) * time.Millisecond)
}

// limitEnds are the ends of rate limits, by server.
type limitEnds map[string]time.Time

// extend stores the end of a limit, and reports whether it is later than the stored end.
func (e limitEnds) extend(server string, end time.Time) bool {
	before, known := e[server]
	if !end.After(before) || (!known && len(e) >= maxLimits) {
		return false
	}
	e[server] = end
	return true
}

func (e limitEnds) remaining(now time.Time) (list []rateLimit) {
	for server, end := range e {
		if end.After(now) {
			list = append(list, limitUntil(server, end, now))
		}
	}
	return list
}

var _ runtime.ImageRateLimitSharer = (*transfer)(nil)

// ShareRateLimit reports a limit to the tracker.
func (t *transfer) ShareRateLimit(l runtime.ImageRateLimit) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.received.extend(l.Server, l.Until) {
		t.markChanged()
	}
}

// RateLimitedUntil returns the end of the limit that the tracker sent for a server, or the zero time.
func (t *transfer) RateLimitedUntil(server string) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.reported[server]
}

// reportedLimits are the rate limits that a tracker knows for one image, by server.
type reportedLimits map[string]*reportedLimit

type reportedLimit struct {
	end    time.Time
	active bool      // until expire has seen the end
	host   string    // that reported it last
	since  time.Time // when that host began to report it
}

// addReport stores the limits of a host's report. One host may be wrong, so it cannot stop the others for longer than the longest limit. After
// that, another host has to receive a limit from the server too.
func (r reportedLimits) addReport(host string, limits []rateLimit, now time.Time) {
	for _, l := range limits {
		known := r[l.Server]
		if known == nil {
			if len(r) >= maxLimits || len(l.Server) > maxServer {
				continue
			}
			known = &reportedLimit{}
			r[l.Server] = known
		}
		if known.host != host {
			known.host, known.since = host, now
		}
		end := l.endTime(now)
		end = instant.Min(end, known.since.Add(runtime.MaxImageRateLimit))
		if end.After(known.end) && end.After(now) {
			known.end, known.active = end, true
		}
	}
}

// expire reports whether a limit has ended since the last call.
func (r reportedLimits) expire(now time.Time) (ended bool) {
	for _, l := range r {
		if l.active && !l.end.After(now) {
			l.active, ended = false, true
		}
	}
	return ended
}

func (r reportedLimits) remaining(now time.Time) (list []rateLimit) {
	for server, l := range r {
		if l.end.After(now) {
			list = append(list, limitUntil(server, l.end, now))
		}
	}
	return list
}
