// Package failover sends the requests of a command to a door that answers. It tries the doors of the kubeconfig first, then those that
// the fleet has reported. It repeats a request at another door only if the request is a read, or certainly has not been sent.
package failover

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"

	"github.com/picketd/picket/internal/fleetinfo"
)

const (
	// checkInterval is how often a long-running command checks its door, and checkTimeout is how long the door may take.
	checkInterval = 2 * time.Second
	checkTimeout  = 4 * time.Second
)

// Client selects the door of a command. It is safe for concurrent use.
type Client struct {
	base     *rest.Config
	listed   []fleetinfo.Door
	cache    doorCache
	warnings io.Writer

	current   atomic.Pointer[session] // nil until a door has answered
	selecting singleflight.Group

	closed context.Context // done after Close
	// Close stops the checks in the background.
	Close context.CancelFunc
}

// session is the use of one door.
type session struct {
	link
	checks link // separate, so that a large transfer does not delay a check

	ended context.Context // done when another door has taken over
	end   context.CancelFunc
}

// New returns a client for the doors that Listed returned. It does not connect yet. It reports each failover to warnings.
func New(base *rest.Config, listed []fleetinfo.Door, cacheDir string, warnings io.Writer) *Client {
	c := &Client{base: base, listed: listed, cache: newDoorCache(cacheDir, base), warnings: warnings}
	c.closed, c.Close = context.WithCancel(context.Background())
	return c
}

// Connect selects a door. Its error lists all doors.
func (c *Client) Connect(ctx context.Context) error {
	_, err := c.replace(ctx, nil, nil)
	return err
}

// replace returns the session to use instead of old, whose door has failed with cause. old is nil at the start. The result is old again if
// its door is the first to answer.
func (c *Client) replace(ctx context.Context, old *session, cause error) (*session, error) {
	if s := c.current.Load(); s != old {
		return s, nil
	}
	selected := c.selecting.DoChan("", func() (any, error) {
		if s := c.current.Load(); s != old {
			return s, nil
		}
		return c.selectDoor(old, cause)
	})
	select {
	case r := <-selected:
		return r.Val.(*session), r.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// selectDoor makes the first door that answers the current one.
func (c *Client) selectDoor(old *session, cause error) (*session, error) {
	links, err := c.candidates(old)
	if err != nil {
		return nil, err
	}
	winner, errs := race(c.closed, links)
	if winner < 0 {
		return nil, noDoorError(links, errs)
	}
	s := &session{link: links[winner]}
	switch {
	case old != nil && s.door.Address == old.door.Address:
		return old, nil
	case old != nil:
		c.warn(old.door, cause, s.door)
		defer old.end()
	case winner > 0:
		c.warn(links[0].door, errs[0], s.door)
	}
	s.checks, err = newLink(c.base, s.door)
	if err != nil {
		return nil, err
	}
	c.learn(s)
	s.ended, s.end = context.WithCancel(c.closed)
	c.current.Store(s)
	go c.monitor(s)
	return s, nil
}

// candidates returns links to all known doors in the order of preference. The door that has just failed comes last.
func (c *Client) candidates(old *session) ([]link, error) {
	doors := appendNew(slices.Clone(c.listed), c.cache.read()...)
	if old != nil {
		doors = append(slices.DeleteFunc(doors, func(d fleetinfo.Door) bool { return d.Address == old.door.Address }), old.door)
	}
	links := make([]link, len(doors))
	for i, door := range doors {
		var err error
		links[i], err = newLink(c.base, door)
		if err != nil {
			return nil, err
		}
	}
	return links, nil
}

func (c *Client) warn(failed fleetinfo.Door, cause error, used fleetinfo.Door) {
	fmt.Fprintf(c.warnings, "Warning: cannot use door %s: %v; using %s instead\n", describe(failed), cause, describe(used))
}

// learn caches the doors that the session's door reports. A failure does not concern this command, and the next command tries again.
func (c *Client) learn(s *session) {
	doors, err := fetchDoors(c.closed, s.link)
	if err == nil && len(doors) > 0 {
		err = c.cache.update(doors)
	}
	if err != nil {
		klog.V(1).Infof("cannot update the list of doors: %v", err)
	}
}

// monitor replaces a session whose door becomes silent. Watches and logs have no timeout, and would not notice for a long time.
func (c *Client) monitor(s *session) {
	for {
		select {
		case <-s.ended.Done():
			return
		case <-time.After(checkInterval):
			_, _ = c.check(s.ended, s) // if no door answers, requests keep waiting for this one
		}
	}
}

// check returns s if its door answers, and otherwise its replacement.
func (c *Client) check(ctx context.Context, s *session) (*session, error) {
	if current := c.current.Load(); current != s {
		return current, nil
	}
	cause := s.checks.probe(ctx, checkTimeout)
	if cause == nil || ctx.Err() != nil {
		return s, ctx.Err()
	}
	return c.replace(ctx, s, cause)
}
