package fleetlimit

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAFleetWaitsForAFreeSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, began := t.TempDir(), time.Now()
		for i, want := range []time.Duration{0, 0, time.Minute, time.Minute, 2 * time.Minute} {
			slot, err := acquire(dir, 2)
			if err != nil {
				t.Fatal(err)
			}
			if got := time.Since(began).Truncate(time.Second); got != want {
				t.Errorf("fleet %d starts after %s, want %s", i+1, got, want)
			}
			time.AfterFunc(time.Minute, func() { _ = slot.Close() })
		}
	})
}
