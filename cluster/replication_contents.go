package cluster

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/sys/chans"
)

// contentFetcher fetches the contents of private objects that this host needs and lacks. A goroutine runs while any content is missing. It
// first asks the neighbour that sent the object, because a door cannot serve a whole fleet at once, then the door that wrote the object,
// then other doors.
type contentFetcher struct {
	*replicationEnv
	scheduler     *scheduler
	pusher        *pusher
	fetchElements func(ctx context.Context, node string, set int, keys []string, many bool) (gained int, err error)

	mu      sync.Mutex
	wanted  map[string]*wantedContent // by key
	running bool
	added   chan struct{} // signals the goroutine that wanted has grown
	arrived chan struct{} // closed and replaced when wanted shrinks
}

// wantedContent is a private object as another host sent it, without the content.
type wantedContent struct {
	object Object
	from   string // host that sent the object; "" if unknown
	tries  int    // hosts that have answered without the content
	turn   int    // index of the next plain host to ask
	due    time.Time
}

const (
	// contentRetry is the delay before another host is asked; it doubles up to maxContentRetry. A door may not know yet that this host
	// needs the content, because it has not received the DaemonSet or the host's labels.
	contentRetry    = 10 * time.Millisecond
	maxContentRetry = 3 * compareEvery
)

// FetchContents fetches the contents that this host needs and lacks, in the background. Call it when the host needs additional contents.
func (r *Replication) FetchContents() { r.contents.fetchContents("", r.config.Store.Lacking()) }

// missing returns nil if no content is missing, and otherwise a channel that is closed when the next content has arrived.
func (c *contentFetcher) missing() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.wanted) == 0 {
		return nil
	}
	return c.arrived
}

// waitForAll waits until no content is missing. It returns false if ctx is cancelled first.
func (c *contentFetcher) waitForAll(ctx context.Context) bool {
	for arrived := c.missing(); arrived != nil; arrived = c.missing() {
		if !waitClosed(ctx, arrived) {
			return false
		}
	}
	return true
}

func (c *contentFetcher) fetchContents(from string, lacking []Object) {
	if len(lacking) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range lacking {
		if w := c.wanted[o.Key]; w == nil || winsOver(o, w.object) {
			c.wanted[o.Key] = &wantedContent{object: o, from: from}
		}
	}
	chans.Signal(c.added)
	if !c.running {
		c.running = c.start(c.runContents)
	}
}

func (c *contentFetcher) runContents() {
	for c.ctx.Err() == nil {
		due, next := c.dueContents(time.Now())
		if next.IsZero() {
			return
		}
		if len(due) > 0 {
			c.requestContents(due)
			continue
		}
		select {
		case <-time.After(time.Until(next)):
		case <-c.added:
		case <-c.ctx.Done():
		}
	}
}

// dueContents returns the contents to request now, and the time of the next request. If next is zero, nothing is missing and the goroutine
// must exit.
func (c *contentFetcher) dueContents(now time.Time) (due []*wantedContent, next time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.wanted {
		if !now.Before(w.due) {
			due = append(due, w)
		}
		if next.IsZero() || w.due.Before(next) {
			next = instant.Max(w.due, now)
		}
	}
	c.running = !next.IsZero()
	return due, next
}

// requestContents asks one host for each of the objects.
func (c *contentFetcher) requestContents(due []*wantedContent) {
	doors, others := c.contentHosts()
	near := c.scheduler.neighbours()
	asked := map[string][]*wantedContent{}
	for _, w := range due {
		node := ""
		switch {
		case w.tries == 0 && w.from != "":
			node = w.from
		case w.tries == 0 && len(near) > 0:
			node = near[rand.N(len(near))]
		case w.tries == 1 && slices.Contains(doors, w.object.Origin):
			node = w.object.Origin
		case len(doors) > 0 && (w.tries%4 < 3 || len(others) == 0):
			node = doors[rand.N(len(doors))]
		case len(others) > 0: // the doors may have lost it: ask the plain hosts in turn
			node = others[w.turn%len(others)]
			w.turn++
		}
		asked[node] = append(asked[node], w)
	}
	for node, list := range asked {
		var keys []string
		for _, w := range list {
			keys = append(keys, w.object.Key)
		}
		answered := false
		if node != "" {
			ctx, cancel := context.WithTimeout(c.ctx, callTimeout)
			_, err := c.fetchElements(ctx, node, setObjects, keys, len(keys) > manyElements)
			cancel()
			answered = err == nil || errors.Is(err, errElementsMissing)
			if !answered && c.ctx.Err() == nil {
				c.scheduler.recordFailedCall(node, "cannot fetch contents from another host", err)
			}
		}
		for _, w := range list {
			c.settleContent(w, answered)
		}
	}
}

// settleContent removes an object from wanted if its content is no longer missing. Otherwise it schedules a retry, without limit: the host
// uses the old content until the new one arrives. answered reports whether the last request got a response.
func (c *contentFetcher) settleContent(w *wantedContent, answered bool) {
	store, newest := c.config.Store, w.object
	current, exists := store.getStored(newest.Key)
	behind := !exists || winsOver(newest, current)
	if !behind {
		newest = current
	}
	lacks := store.privacy.needsContent(newest) && !store.deletions.covers(newest)
	if behind && !lacks { // it is not needed any more
		if stored, _, err := store.MergeAll([]Object{newest}); err == nil && len(stored) > 0 {
			c.pusher.publish(setObjects, []string{newest.Key})
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !lacks {
		if c.wanted[newest.Key] == w {
			delete(c.wanted, newest.Key)
			close(c.arrived)
			c.arrived = make(chan struct{})
		}
		return
	}
	var wait time.Duration // the second host is asked at once
	if w.tries > 0 {
		wait = min(contentRetry<<min(w.tries-1, 16), maxContentRetry)
	}
	w.tries++
	if !answered && w.tries > 2 {
		w.tries, wait = 2, max(wait, retryAfter) // only answers count
	}
	w.due = time.Now().Add(wait)
}

func (c *contentFetcher) contentHosts() (doors, others []string) {
	for _, node := range c.liveMembers() {
		if c.roster.IsDoor(node) {
			doors = append(doors, node)
		} else {
			others = append(others, node)
		}
	}
	return doors, others
}
