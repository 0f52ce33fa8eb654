package podapi

import (
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestAwaitAdoption(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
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
