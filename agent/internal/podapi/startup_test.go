package podapi

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAwaitAdoption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for adoptedAfter, want := range map[time.Duration]time.Duration{time.Second: time.Second, time.Hour: adoptionTimeout} {
			adopted, start := make(chan struct{}), time.Now()
			timer := time.AfterFunc(adoptedAfter, func() { close(adopted) })
			AwaitAdoption(t.Context(), adopted)
			if timer.Stop(); time.Since(start) != want {
				t.Errorf("with an adoption after %s, the server starts after %s, want %s", adoptedAfter, time.Since(start), want)
			}
		}
	})
}
