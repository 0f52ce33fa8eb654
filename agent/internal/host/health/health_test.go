package health

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestOnlyPersistentErrorsCount(t *testing.T) {
	refused := errors.New("connection refused")
	for name, c := range map[string]struct {
		log      func(log *slog.Logger, attempt int)
		attempts int
		every    time.Duration
		want     string
	}{
		"an error": {
			func(l *slog.Logger, _ int) { l.With("node", "a").Error("cannot stop", "pod", "web", "error", refused) }, 3, 5 * time.Second,
			"cannot stop (pod=web): connection refused",
		},
		"once a minute": {func(l *slog.Logger, _ int) { l.Error("failed", "error", refused) }, 2, time.Minute, "failed: connection refused"},
		"numbers differ": {
			func(l *slog.Logger, i int) { l.Error("cannot save", "error", fmt.Errorf("open tmp%d", i)) }, 3, 5 * time.Second, "cannot save: open tmp0",
		},
		"a short burst": {func(l *slog.Logger, _ int) { l.Error("cannot save", "error", refused) }, 50, 100 * time.Millisecond, ""},
		"rare errors":   {func(l *slog.Logger, _ int) { l.Error("cannot save", "error", refused) }, 5, 2 * time.Minute, ""},
		"warnings":      {func(l *slog.Logger, _ int) { l.Warn("an old log stays", "error", refused) }, 5, 5 * time.Second, ""},
		"other errors":  {func(l *slog.Logger, i int) { l.Error("cannot save", "error", strings.Repeat("x", i)) }, 5, 5 * time.Second, ""},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				var failures Failures
				log := failures.Watch(slog.New(slog.DiscardHandler)) // log.level must not matter
				for i := range c.attempts {
					c.log(log, i)
					time.Sleep(c.every) // until the next attempt is due
				}
				if err := failures.Err(); (err == nil) != (c.want == "") || err != nil && !strings.HasSuffix(err.Error(), ": "+c.want) {
					t.Errorf("got %v, want %q", err, c.want)
				}
				time.Sleep(persistentAfter + time.Second)
				if err := failures.Err(); err != nil {
					t.Errorf("after an attempt without an error: %v", err)
				}
			})
		})
	}
}

func TestWatchKeepsTheLogAndItsLevel(t *testing.T) {
	var out bytes.Buffer
	log := new(Failures).Watch(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelError})))
	log.Warn("warning", "error", "hidden")
	log.With("node", "a").Error("shown")
	if got := out.String(); strings.Contains(got, "hidden") || !strings.Contains(got, "msg=shown node=a") {
		t.Error(got)
	}
}

func TestStorageReportsFailedAndStalledWrites(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		s, results := NewStorage(Directory{Key: "dataDir", Path: "/data"}), make(chan error, 1)
		s.write = func(Directory) error { return <-results }
		expect := func(want string) {
			t.Helper()
			if got := fmt.Sprint(s.Err()); !strings.HasPrefix(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		results <- nil
		expect("<nil>")
		results <- &os.PathError{Op: "write", Path: "/data/tmp1", Err: unix.ENOSPC}
		expect("<nil>") // no test is due
		time.Sleep(probeInterval)
		expect("no space left on device: cannot write to dataDir (/data)")
		results <- nil
		expect("<nil>")

		time.Sleep(probeInterval)
		expect("<nil>") // slow, so far
		time.Sleep(stalledAfter)
		expect("the disk does not respond: dataDir (/data)")
		results <- nil
		expect("<nil>")
	})
}

func TestWriteLeavesNothingBehind(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(testWrite(Directory{Path: dir, Sync: true}), testWrite(Directory{Path: filepath.Join(dir, "not/yet")})); err != nil {
		t.Error(err)
	}
	if err := testWrite(Directory{Path: filepath.Join(dir, "gone"), Sync: true}); err == nil {
		t.Error("a data directory that is gone passes")
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Error(left, err)
	}
}

func TestRetryEndsWithSuccess(t *testing.T) {
	var r Retry
	attempts := 0
	op := func() error {
		if attempts++; attempts < 3 {
			return unix.EROFS
		}
		return nil
	}
	if got := fmt.Sprint(r.RetryFailed(), r.Do(op) != nil, r.RetryFailed() != nil, r.RetryFailed(), r.RetryFailed(), attempts); got != "<nil> true true <nil> <nil> 3" {
		t.Error(got)
	}
}
