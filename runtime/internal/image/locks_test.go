package image

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestLocks(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		var l keyedMutex
		ctx, cancel := context.WithCancel(t.Context())
		has, gaveUp := make(chan bool, 1), make(chan error, 1)
		if err := errors.Join(l.Lock(ctx, "a"), l.Lock(ctx, "b")); err != nil {
			t.Fatal(err)
		}
		go func() { gaveUp <- l.Lock(ctx, "a") }()
		go func() { has <- l.Lock(t.Context(), "a") == nil }()
		synctest.Wait()
		cancel()
		if err := <-gaveUp; !errors.Is(err, context.Canceled) || len(has) != 0 {
			t.Errorf("%v; two have the same lock: %t", err, len(has) != 0)
		}
		l.Unlock("a")
		if !<-has {
			t.Error("the next one does not get it")
		}
		l.Unlock("a")
		l.Unlock("b")
		if len(l.byKey) != 0 {
			t.Errorf("%d locks are left over", len(l.byKey))
		}
	})
}
