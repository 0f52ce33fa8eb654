package health

import "sync"

// Retry remembers an operation that has failed, so that a health check can run it again. It is safe for concurrent use.
type Retry struct {
	mu     sync.Mutex
	failed func() error
}

// Do runs op, and remembers it if it fails. It replaces the previous operation.
func (r *Retry) Do(op func() error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.run(op)
}

// RetryFailed retries the last operation if it has failed.
func (r *Retry) RetryFailed() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failed == nil {
		return nil
	}
	return r.run(r.failed)
}

func (r *Retry) run(op func() error) error {
	err := op()
	r.failed = nil
	if err != nil {
		r.failed = op
	}
	return err
}
