package leases

import (
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/picketd/picket/agent/internal/core"
)

const (
	// AnswersLast is how long the answers of the doors count.
	AnswersLast = 2 * time.Second
	// MaxAsked bounds the doors that are asked in a fleet of many. It is odd, so that no half is as good as the other.
	MaxAsked = 15
	// stalledAfter is the time between two turns of the loop after which others may have chosen another keeper.
	stalledAfter = 2 * core.Tick
)

// Keeper is the host that keeps the fleet's Leases, or why there is none.
type Keeper struct {
	host     string
	err      error
	Doors    []string // of the fleet
	check    singleflight.Group
	answered time.Time // when enough doors answered last; only check touches it
}

// isMajority reports whether some of the doors are more than half of all. Of two halves the one with the first door counts: in a fleet of two
// doors that is one host.
func isMajority(some, all []string) bool {
	return 2*len(some) > len(all) || 2*len(some) == len(all) && len(all) > 0 && slices.Contains(some, all[0])
}

// keeperView shows the keeper to the API. Any goroutine may use it.
type keeperView struct {
	now     func() time.Time
	current atomic.Pointer[Keeper]
	turned  atomic.Int64 // when the last round of the loop began, by the wall clock, in Unix nanoseconds
}
