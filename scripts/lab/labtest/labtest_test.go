package labtest

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestPollReturnsTheLastResult(t *testing.T) {
	for _, last := range []error{nil, errors.New("last")} {
		synctest.Test(t, func(t *testing.T) {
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
