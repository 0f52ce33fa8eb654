package cluster

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// clockTolerance is the difference between two clocks that counts as none. Token lifetimes and deadlines are much longer.
	clockTolerance = 30 * time.Second
	// clockWitnesses is the number of hosts with which a host compares its clock.
	clockWitnesses = 4
)

// clockChecker estimates how far this host's clock is ahead of the fleet's. The responses to link checks and to requests for the roster have
// a Date header. Only if that contradicts the estimate does this host ask further hosts, to learn whose clock is wrong.
type clockChecker struct {
	offset  atomic.Int64 // a time.Duration
	doubted atomic.Bool
}

// offsetIn returns how far this host's clock is ahead of a response's, by the smallest difference that the duration of the call allows.
func offsetIn(header http.Header, began time.Time) (offset time.Duration, ok bool) {
	date, err := http.ParseTime(header.Get("Date"))
	if err != nil {
		return 0, false
	}
	offset = max(began.Sub(date.Add(time.Second)), min(time.Since(date), 0))
	if offset.Abs() <= clockTolerance {
		offset = 0
	}
	return offset, true
}

func (c *clockChecker) contradicts(offset time.Duration) bool {
	known := time.Duration(c.offset.Load())
	return (offset - known).Abs() > clockTolerance
}

// observe reports whether a response calls for a review.
func (c *clockChecker) observe(header http.Header, began time.Time) bool {
	offset, ok := offsetIn(header, began)
	return ok && c.contradicts(offset) && !c.doubted.Swap(true)
}

// review returns the estimate. If that is in doubt, it first takes the median of some hosts, including this host.
func (c *clockChecker) review(ctx context.Context, r *Replication) time.Duration {
	if !c.doubted.Swap(false) {
		return time.Duration(c.offset.Load())
	}
	ctx, cancel := context.WithTimeout(ctx, linkCheckTimeout)
	defer cancel()
	var mu sync.Mutex
	var calls sync.WaitGroup
	offsets := map[string]time.Duration{r.config.Node: 0}
	for _, node := range r.catchUp.randomHosts(clockWitnesses) {
		calls.Go(func() {
			began := time.Now()
			_, header, _ := r.config.Peers.doRequest(ctx, node, r.linkRequest()) // the link checks report errors
			if offset, ok := offsetIn(header, began); ok {
				mu.Lock()
				defer mu.Unlock()
				offsets[node] = offset
			}
		})
	}
	calls.Wait()
	if offset := medianOffset(offsets, r.roster.IsDoor); len(offsets) > 1 && c.contradicts(offset) {
		c.offset.Store(int64(offset))
	}
	return time.Duration(c.offset.Load())
}

// medianOffset returns the median of the offsets by host. Of an even number, that of the first door counts twice.
func medianOffset(offsets map[string]time.Duration, isDoor func(string) bool) time.Duration {
	names, values := slices.Sorted(maps.Keys(offsets)), slices.Collect(maps.Values(offsets))
	if len(values)%2 == 0 {
		values = append(values, offsets[names[max(slices.IndexFunc(names, isDoor), 0)]])
	}
	slices.Sort(values)
	return values[len(values)/2]
}
