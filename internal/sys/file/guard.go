package file

import (
	"errors"
	"sync"
	"time"
)

// ErrHangs means that a file operation has not finished in time. It may still finish later.
var ErrHangs = errors.New("the disk does not respond")

// Guard keeps a disk that hangs from blocking the callers of a file operation. A system call cannot be cancelled, so the Guard runs one
// operation at a time, and at most one thread stays blocked. It is safe for concurrent use.
type Guard struct {
	mu      sync.Mutex
	running *operation
}

type operation struct {
	deadline time.Time
	done     chan struct{}
	err      error
}

// Do runs op after the operation that is in progress. It returns ErrHangs once either has taken longer than limit.
func (g *Guard) Do(limit time.Duration, op func() error) error {
	for {
		o, own := g.start(limit, op)
		select {
		case <-o.done:
			if own {
				return o.err
			}
		case <-time.After(time.Until(o.deadline)):
			return ErrHangs
		}
	}
}

func (g *Guard) start(limit time.Duration, op func() error) (_ *operation, own bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running != nil {
		return g.running, false
	}
	o := &operation{deadline: time.Now().Add(limit), done: make(chan struct{})}
	g.running = o
	go func() {
		o.err = op()
		g.mu.Lock()
		defer g.mu.Unlock()
		g.running = nil
		close(o.done)
	}()
	return o, true
}
