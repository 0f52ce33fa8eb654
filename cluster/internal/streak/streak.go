// Package streak distinguishes lasting failures from transient ones.
package streak

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// minFailures is how many attempts in a row must fail. One attempt can take any time on a machine that is suspended.
	minFailures = 3
	// maxStreaks bounds a Table. Further keys are not recorded: a full table already shows a widespread problem.
	maxStreaks = 1024
)

// Streak describes the consecutive failures of one operation since it last succeeded.
type Streak struct {
	Key         string
	Cause       string    // of the last failure
	First, Last time.Time // when the first attempt began, and when the last one ended
	Failures    int
}

// Table holds streaks by key. The zero value is empty. Any goroutine may call its methods.
type Table struct {
	mu      sync.Mutex
	streaks map[string]Streak
}

// Fail records a failed attempt that started at began and has just ended.
func (t *Table) Fail(key, cause string, began time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, known := t.streaks[key]
	if !known {
		if len(t.streaks) >= maxStreaks {
			return
		}
		s = Streak{Key: key, First: began}
	}
	if t.streaks == nil {
		t.streaks = map[string]Streak{}
	}
	s.Cause, s.Last, s.Failures = cause, time.Now(), s.Failures+1
	t.streaks[key] = s
}

// End ends the streak of a key, if there is one.
func (t *Table) End(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.streaks, key)
}

// All returns the streaks, sorted by key.
func (t *Table) All() []Streak {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.streaks) == 0 {
		return nil
	}
	return slices.SortedFunc(maps.Values(t.streaks), func(a, b Streak) int { return cmp.Compare(a.Key, b.Key) })
}

// Prune ends the streaks for which over returns true, and returns the others, sorted by key. over is called without a lock.
func (t *Table) Prune(over func(Streak) bool) []Streak {
	return slices.DeleteFunc(t.All(), func(s Streak) bool {
		if !over(s) {
			return false
		}
		t.End(s.Key)
		return true
	})
}

// Lasting returns the streaks in which several attempts have failed over at least d. Time without attempts proves nothing.
func Lasting(streaks []Streak, d time.Duration) []Streak {
	return slices.DeleteFunc(slices.Clone(streaks), func(s Streak) bool { return s.Failures < minFailures || s.Last.Sub(s.First) < d })
}
