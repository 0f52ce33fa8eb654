package cluster

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// A host that was down, frozen, asleep or cut off may have missed revocations and deletions. It asks others for them before it answers
// anybody with a certificate. Nothing is sent while nobody asks: gossip shows whether this host has been away.

const (
	// missedProbes is how many probe intervals may pass without an answer before this host counts as having been away.
	missedProbes = 4
	// catchUpTimeout is how long a host that was away looks for another one, and isolatedRetryDelay the pause after it has found none.
	catchUpTimeout     = 2500 * time.Millisecond
	isolatedRetryDelay = 2 * time.Second
	// catchUpFanout is how many hosts it asks at the same time: some may be down, and the first answer counts.
	catchUpFanout = 3
)

// catchingUp is the attempt that runs, and when the last one has ended.
type catchingUp struct {
	mu      sync.Mutex
	done    chan struct{} // closed when the attempt has ended; nil if none runs
	awaited bool          // somebody waits for it
	ended   time.Time
}

// Current reports whether this host knows what the others know. Otherwise it asks them in the background, and caughtUp is closed when
// they have answered or cannot be reached. caughtUp is nil if there is no use in waiting: the last attempt has reached nobody.
func (r *Replication) Current() (current bool, caughtUp <-chan struct{}) { return r.current(true) }

// IsCurrent is Current for work that is tried again later. It asks nobody while no other host is heard.
func (r *Replication) IsCurrent() bool {
	touch, now := &r.config.Membership.contact, time.Now()
	if now.Sub(touch.lastContact()) > touch.limit {
		return !r.config.Membership.hasOthers()
	}
	current, _ := r.current(false)
	return current
}

func (r *Replication) current(awaited bool) (current bool, caughtUp <-chan struct{}) {
	now := time.Now()
	complete, alone := r.config.Membership.contact.state(now)
	if complete {
		return true, nil
	}
	c := &r.catching
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.done == nil && (!alone || now.Sub(c.ended) >= isolatedRetryDelay) {
		if !r.config.Membership.hasOthers() {
			return true, nil
		}
		if r.start(func() { r.catchUp(c, alone) }) {
			c.done, c.awaited = make(chan struct{}), false
		}
	}
	c.awaited = c.awaited || awaited
	if alone {
		return false, nil
	}
	return false, c.done
}

// catchUp tries for catchUpTimeout, because a host that has just started finds others soon. It tries once if nobody was reached before.
func (r *Replication) catchUp(c *catchingUp, once bool) {
	touch, began := &r.config.Membership.contact, time.Now()
	gaps := touch.gapCount(began)
	caughtUp := r.learn()
	for !caughtUp && !once && r.ctx.Err() == nil && time.Since(began) < catchUpTimeout {
		select {
		case <-time.After(catchUpTimeout / 50):
		case <-r.ctx.Done():
		}
		gaps = touch.gapCount(time.Now())
		caughtUp = r.learn()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	touch.recordAttempt(time.Now(), gaps, caughtUp, c.awaited)
	close(c.done)
	c.done, c.ended = nil, time.Now()
}

// learn asks some hosts at the same time, and returns when the first one has sent what this host lacks or all have failed.
func (r *Replication) learn() bool {
	nodes := r.someHosts(catchUpFanout)
	ctx, cancel := context.WithTimeout(r.ctx, 2*callTimeout)
	defer cancel()
	learnt := make(chan error, len(nodes))
	for _, node := range nodes {
		r.start(func() { learnt <- r.learnFrom(ctx, node) })
	}
	for range nodes {
		select {
		case err := <-learnt:
			if err == nil {
				return true
			}
			r.log.Debug("cannot catch up with another host", "error", err)
		case <-r.ctx.Done():
			return false
		}
	}
	return false
}

// someHosts returns at most n other hosts, at random. After a long cut all count as failed: then it chooses among those too.
func (r *Replication) someHosts(n int) []string {
	nodes := r.liveMembers()
	if len(nodes) == 0 {
		nodes = r.config.Membership.addressableHosts()
	}
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes[:min(len(nodes), n)]
}

// learnFrom fetches the notices and the elements that this host lacks and another one has.
func (r *Replication) learnFrom(ctx context.Context, node string) error {
	soon, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	if err := r.learnRoster(soon, node); err != nil {
		return err
	}
	_, _, err := r.compareWith(ctx, node)
	return err
}
