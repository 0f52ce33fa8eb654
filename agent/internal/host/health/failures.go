// Package health finds problems of this host that no single request reveals: operations that keep failing, and directories that cannot
// be written. The agent publishes them as conditions of its Node.
package health

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
)

const (
	// persistentAfter is how long an error must recur to be reported. A restart of containerd or of another host takes less.
	persistentAfter = 10 * time.Second
	// maxInterval is the longest pause between two attempts of one operation. After a longer pause the error counts as new.
	maxInterval = 90 * time.Second
	// maxFailures bounds the memory. One persistent error is enough for the condition.
	maxFailures = 64
)

// Failures watches the agent's log for recurring errors, so that they also become a condition. An operation has recovered when its next
// attempt was due and logged no error. It is safe for concurrent use.
type Failures struct {
	mu   sync.Mutex
	seen map[string]*failure
}

type failure struct {
	text        string // of the first attempt: a text that changes would be sent to all hosts again
	first, last time.Time
	interval    time.Duration // the longest pause between two attempts
}

func (f *failure) isPersistent() bool { return f.last.Sub(f.first) >= persistentAfter }

func (f *failure) hasRecovered(now time.Time) bool {
	wait := maxInterval
	if f.isPersistent() {
		wait = f.interval + persistentAfter
	}
	return now.Sub(f.last) > wait
}

func (s *Failures) observe(text string, now time.Time) {
	key := strings.Map(func(r rune) rune { // ports, counts and the names of temporary files differ between attempts
		if unicode.IsDigit(r) {
			return -1
		}
		return r
	}, text)
	s.mu.Lock()
	defer s.mu.Unlock()
	if f, ok := s.seen[key]; ok && now.Sub(f.last) <= maxInterval {
		f.interval, f.last = max(f.interval, now.Sub(f.last)), now
		return
	}
	if s.seen == nil {
		s.seen = map[string]*failure{}
	}
	if len(s.seen) < maxFailures {
		s.seen[key] = &failure{text: text, first: now, last: now}
	}
}

// Err returns the errors that persist, the oldest first; nil if there are none.
func (s *Failures) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var persistent []*failure
	now := time.Now()
	for key, f := range s.seen {
		if f.hasRecovered(now) {
			delete(s.seen, key)
		} else if f.isPersistent() {
			persistent = append(persistent, f)
		}
	}
	if len(persistent) == 0 {
		return nil
	}
	slices.SortFunc(persistent, func(a, b *failure) int { return cmp.Or(a.first.Compare(b.first), strings.Compare(a.text, b.text)) })
	texts := make([]string, len(persistent))
	for i, f := range persistent {
		texts[i] = f.text
	}
	return fmt.Errorf("an operation keeps failing, and picketd is retrying it: %s", strings.Join(texts, "; "))
}

// Watch returns a logger that writes to log. Its errors count as failed attempts if they have the attribute "error", at any log level.
func (s *Failures) Watch(log *slog.Logger) *slog.Logger { return slog.New(watcher{log.Handler(), s}) }

type watcher struct {
	next     slog.Handler
	failures *Failures
}

func (w watcher) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelError || w.next.Enabled(ctx, level)
}

func (w watcher) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelError {
		if text, ok := formatRecord(r); ok {
			w.failures.observe(text, time.Now())
		}
	}
	if !w.next.Enabled(ctx, r.Level) {
		return nil
	}
	return w.next.Handle(ctx, r)
}

func (w watcher) WithAttrs(attrs []slog.Attr) slog.Handler {
	return watcher{w.next.WithAttrs(attrs), w.failures}
}

func (w watcher) WithGroup(name string) slog.Handler {
	return watcher{w.next.WithGroup(name), w.failures}
}

// formatRecord returns a record as one sentence. ok is false if it has no error.
func formatRecord(r slog.Record) (text string, ok bool) {
	var cause string
	var subjects []string
	for a := range r.Attrs {
		if a.Key == "error" {
			cause, ok = a.Value.String(), true
		} else {
			subjects = append(subjects, a.String())
		}
	}
	if len(subjects) > 0 {
		return fmt.Sprintf("%s (%s): %s", r.Message, strings.Join(subjects, " "), cause), ok
	}
	return r.Message + ": " + cause, ok
}
