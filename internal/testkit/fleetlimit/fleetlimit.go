// Package fleetlimit limits how many fleets of real hosts the tests on a machine run at a time, across all their processes. More fleets
// would starve each other, and miss their deadlines.
package fleetlimit

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	goruntime "runtime"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// fleetsPerProcessor is more than one, because a fleet mostly waits.
	fleetsPerProcessor = 2
	pollInterval       = 100 * time.Millisecond
)

// holders has the tests that hold a slot.
var holders sync.Map

// Hold waits for a slot, and keeps it until the test has ended. All hosts of a test share one slot, so that tests cannot block each other.
// A parallel test calls t.Parallel first.
func Hold(t testing.TB) {
	t.Helper()
	if _, holds := holders.LoadOrStore(t, true); holds {
		return
	}
	slot, err := Acquire()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		holders.Delete(t)
		if err := slot.Close(); err != nil {
			t.Error(err)
		}
	})
}

// Acquire waits for a slot, which is free again when the file is closed or the process exits. The timeouts of the other tests end the wait.
func Acquire() (*os.File, error) {
	slot, err := acquire(filepath.Join(os.TempDir(), fmt.Sprint("picket-slots-", os.Getuid())), fleetsPerProcessor*goruntime.NumCPU())
	if err != nil {
		return nil, fmt.Errorf("cannot get a slot for a fleet: %w", err)
	}
	return slot, nil
}

func acquire(dir string, slots int) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	queue, err := lock(filepath.Join(dir, "queue"), unix.LOCK_EX) // otherwise a suite could pass its slots on among its own tests
	if err != nil {
		return nil, err
	}
	defer queue.Close()
	for {
		for i := range slots {
			if slot, err := lock(filepath.Join(dir, fmt.Sprint(i)), unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EWOULDBLOCK) {
				return slot, err
			}
		}
		time.Sleep(pollInterval)
	}
}

func lock(path string, how int) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), how); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
