package exitlog

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/protocol/instant"
)

// makeRoom drops an exit if the last exit of a daemon has exceeded a limit. On a full host, the daemon with the most exits loses one.
func (s *Store) makeRoom(daemon types.NamespacedName) {
	counts := map[types.NamespacedName]int{}
	largest := s.records[0].Daemon
	for _, r := range s.records {
		counts[r.Daemon]++
		if counts[r.Daemon] > counts[largest] {
			largest = r.Daemon
		}
	}

	switch {
	case counts[daemon] > maxPerDaemon:
		s.dropOne(daemon)
	case len(s.records) > maxPerHost:
		s.dropOne(largest)
	}
}

// dropOne drops an exit of a daemon, but never its last. It takes the second exit of the longest series of equal exits, and the
// first of the series counts it. So a crash loop displaces neither its own beginning nor other exits. Without a series, the oldest goes.
func (s *Store) dropOne(daemon types.NamespacedName) {
	own := s.recordsOf(daemon)
	var longest []*record
	series := map[string][]*record{} // by container
	for _, r := range own[:len(own)-1] {
		current := series[r.Container]
		if len(current) > 0 && !r.repeats(current[0]) {
			current = nil
		}
		current = append(current, r)
		series[r.Container] = current
		if len(current) > len(longest) {
			longest = current
		}
	}
	if len(longest) < 2 {
		s.remove(own[0])
		return
	}

	first, second := longest[0], longest[1]
	first.Repeats += 1 + second.Repeats
	first.LastRepeat = instant.Max(second.Time, second.LastRepeat)
	_ = s.save(first, nil) // Add reports a disk that cannot be written
	s.remove(second)
}

func (r *record) repeats(earlier *record) bool {
	return r.Outcome == earlier.Outcome && r.RevisionHash == earlier.RevisionHash
}

// Expire removes the exits that are older than Retention.
func (s *Store) Expire(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range slices.Clone(s.records) {
		if now.Sub(r.Time) > Retention {
			s.remove(r)
		}
	}
}

func (s *Store) remove(r *record) {
	s.records = slices.DeleteFunc(s.records, func(o *record) bool { return o == r })
	for _, suffix := range []string{suffixTail, suffixRecord} {
		if err := os.Remove(s.path(r.id, suffix)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.log.Warn("cannot remove an old exit of a daemon", "error", err)
		}
	}
}
