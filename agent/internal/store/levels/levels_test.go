package levels

import (
	"strings"
	"testing"

	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

func TestWhoHoldsTheFleetBack(t *testing.T) {
	for _, c := range []struct {
		heldBackBy, unreported []string
		cause, fix             string
	}{
		{[]string{"old"}, nil, "too old on old (level 8", "Upgrade"},
		{[]string{"new"}, []string{"new"}, "on new has not reported", "Wait"},
		{[]string{"new", "old"}, []string{"new"}, "too old on old (", "Upgrade"}, // waiting would not help
	} {
		cause, fix := DescribeHeldBack(fleetlevel.Status{Newest: 8, HeldBackBy: c.heldBackBy, Unreported: c.unreported})
		if !strings.Contains(cause, c.cause) || !strings.HasPrefix(fix, c.fix) {
			t.Errorf("%v: got %q, %q; want %q, %q", c.heldBackBy, cause, fix, c.cause, c.fix)
		}
	}
}
