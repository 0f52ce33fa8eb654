package admission

import (
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// Requests per second, and bursts. Requests with a valid token have their own limit, so that no other request can keep them out.
const (
	addressRate, addressBurst = 1, 10
	invalidRate, invalidBurst = 10, 100
	validRate, validBurst     = 50, 1000

	maxAddresses = 4096
	// limitedLogInterval is the minimum time between two audit lines about requests above a limit.
	limitedLogInterval = 10 * time.Second
)

type limits struct {
	valid, invalid *rate.Limiter

	mu        sync.Mutex
	byAddress map[string]*rate.Limiter // for requests without a valid token

	limited    atomic.Int64 // requests above a limit that are in no audit line yet
	logLimited rate.Sometimes
}

func newLimits() *limits {
	return &limits{
		valid: rate.NewLimiter(validRate, validBurst), invalid: rate.NewLimiter(invalidRate, invalidBurst),
		byAddress: map[string]*rate.Limiter{}, logLimited: rate.Sometimes{Interval: limitedLogInterval},
	}
}

// allowInvalid reports whether a request without a valid token is within the limits.
func (l *limits) allowInvalid(remote string) bool {
	address, _, _ := net.SplitHostPort(remote)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byAddress[address] == nil {
		if len(l.byAddress) >= maxAddresses {
			clear(l.byAddress)
		}
		l.byAddress[address] = rate.NewLimiter(addressRate, addressBurst)
	}
	return l.byAddress[address].Allow() && l.invalid.Allow()
}
