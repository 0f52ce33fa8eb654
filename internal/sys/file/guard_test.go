package file

import (
	"errors"
	"io/fs"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Guard
		var calls atomic.Int32
		disk, began := make(chan struct{}), time.Now()
		op := func() error { calls.Add(1); <-disk; return fs.ErrNotExist }
		for range 3 {
			if err := g.Do(time.Second, op); !errors.Is(err, ErrHangs) || time.Since(began) != time.Second || calls.Load() != 1 {
				t.Errorf("%v after %s and %d calls", err, time.Since(began), calls.Load())
			}
		}
		close(disk)
		synctest.Wait()
		if err := g.Do(time.Second, op); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("after the hang: %v", err)
		}
	})
}
