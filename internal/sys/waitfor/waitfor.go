// Package waitfor lets the steps of an operation name what they wait for, so that its caller can report an operation that hangs.
package waitfor

import (
	"context"
	"sync/atomic"
)

// Subject is what an operation waits for now. It is safe for concurrent use.
type Subject struct{ current atomic.Pointer[string] }

// String returns a text that can follow "waiting for".
func (s *Subject) String() string { return *s.current.Load() }

type key struct{}

// Track returns the context for an operation that waits for subject, unless one of its steps names something else.
func Track(ctx context.Context, subject string) (context.Context, *Subject) {
	s := &Subject{}
	s.current.Store(&subject)
	return context.WithValue(ctx, key{}, s), s
}

// Step names the subject of a step until done is called. It does nothing if ctx is not from Track.
func Step(ctx context.Context, subject string) (done func()) {
	s, ok := ctx.Value(key{}).(*Subject)
	if !ok {
		return func() {}
	}
	outer := s.current.Swap(&subject)
	return func() { s.current.CompareAndSwap(&subject, outer) }
}
