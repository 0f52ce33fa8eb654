package cluster

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"
)

// A host that was away may have missed that another one was deleted, or has a newer certificate. It asks for the roster before it answers
// other hosts or compares with them: somebody with an old certificate could otherwise read and write in the meantime.

// rosterCheck tells whether the roster was asked for since this host was last away.
type rosterCheck struct {
	mu    sync.Mutex
	known int           // gaps of contact at the last check, plus 1; 0 before the first
	alone time.Time     // when another host had last been heard when a check reached nobody
	done  chan struct{} // closed when the check that runs has ended; nil if none runs
}

// awaitRoster returns when this host knows the roster, or cannot reach anybody who does. It reports whether it had to wait.
func (r *Replication) awaitRoster(ctx context.Context) (waited bool) {
	c, touch := &r.rosterCheck, &r.config.Membership.contact
	c.mu.Lock()
	if c.known == touch.gapCount(time.Now())+1 || !c.alone.IsZero() && c.alone.Equal(touch.lastContact()) {
		c.mu.Unlock()
		return false
	}
	if c.done == nil && r.start(r.checkRoster) {
		c.done = make(chan struct{})
	}
	done := c.done
	c.mu.Unlock()
	if done == nil {
		return false // the replication is closed
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
	return true
}

func (r *Replication) checkRoster() {
	ctx, cancel := context.WithTimeout(r.ctx, catchUpTimeout)
	defer cancel()
	touch := &r.config.Membership.contact
	gaps, known := touch.gapCount(time.Now()), !r.config.Membership.hasOthers()
	for !known && ctx.Err() == nil {
		gaps = touch.gapCount(time.Now())
		if known = r.askForRoster(ctx); !known {
			select {
			case <-time.After(catchUpTimeout / 50):
			case <-ctx.Done():
			}
		}
	}
	c := &r.rosterCheck
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.alone = touch.lastContact(); known {
		c.known, c.alone = gaps+1, time.Time{}
	}
	close(c.done)
	c.done = nil
}

// askForRoster asks one host for the notices that this one lacks.
func (r *Replication) askForRoster(ctx context.Context) bool {
	nodes := r.someHosts(1)
	return len(nodes) > 0 && r.learnRoster(ctx, nodes[0]) == nil
}

// learnRoster fetches the notices that this host lacks and another one has.
func (r *Replication) learnRoster(ctx context.Context, node string) error {
	notices, err := r.call(ctx, node, pathRoster, r.roster.encodeSummary(), maxMessage)
	var refused *refusedError
	switch {
	case errors.As(err, &refused) && refused.code == http.StatusBadRequest: // an earlier release: gossip brings its notices
		return nil
	case err != nil:
		return err
	}
	return r.config.Membership.mergeNotices(notices)
}
