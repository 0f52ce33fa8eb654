// Package simtest runs simulations in virtual time, and property tests with a known seed.
package simtest

import (
	"fmt"
	"os"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
)

// Run is synctest.Test with a watchdog that prints all goroutines and ends the process. Virtual time stands still while a goroutine waits
// for a mutex or a real socket, so no timeout inside the simulation can end such a hang.
func Run(t *testing.T, f func(*testing.T)) {
	t.Helper()
	runWithin(t, wallClockLimit(), f)
}

// wallClockLimit leaves room for the race detector on a busy machine.
func wallClockLimit() time.Duration {
	switch {
	case longtest.Soak() || os.Getenv("PICKET_HOSTS") != "":
		return 4 * time.Hour
	case longtest.Enabled():
		return 10 * time.Minute
	}
	return 5 * time.Minute
}

func runWithin(t *testing.T, limit time.Duration, f func(*testing.T)) {
	t.Helper()
	watchdog := time.AfterFunc(limit, func() {
		debug.SetTraceback("all")
		panic(fmt.Sprintf("%s has not finished after %s of real time: look for a goroutine of its bubble that is not marked as durable", t.Name(), limit))
	})
	defer watchdog.Stop()
	synctest.Test(t, f)
}
