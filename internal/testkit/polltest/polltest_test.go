package polltest

import (
	"errors"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestPollReturnsTheLastResult(t *testing.T) {
	for _, last := range []error{nil, errors.New("last")} {
		simtest.Run(t, func(t *testing.T) {
			began := time.Now()
			err := Poll(time.Minute, func() error {
				if time.Since(began) < time.Minute {
					return errors.New("earlier")
				}
				return last
			})
			if !errors.Is(err, last) {
				t.Errorf("got %v, want %v", err, last)
			}
		})
	}
}

func TestChecksTakeLittleOfALongWait(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		checks := 0
		met := Until(time.Minute, func() bool {
			checks++
			time.Sleep(20 * time.Millisecond)
			return false
		})
		if met || checks > 100 {
			t.Errorf("got %t after %d checks, want false after at most 100", met, checks)
		}
	})
}
