package hosts

import (
	"testing"
	"time"
)

func TestUnreachableSince(t *testing.T) {
	for want, since := range map[string]time.Time{
		"unreachable":                            {},
		"unreachable since 2026-03-04T05:06:07Z": time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC),
	} {
		if got := UnreachableSince(Member{Since: since}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
