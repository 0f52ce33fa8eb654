package leases

import (
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/picketd/picket/agent/internal/core"
)

const (
	// QuorumTTL is how long a successful check of the doors is valid.
	QuorumTTL = 2 * time.Second
	// MaxPinged limits the number of doors that are pinged. It is odd, so that there is no tie.
	MaxPinged = 15
	// stalledAfter is the time between two rounds of the loop after which other hosts may have elected another keeper.
	stalledAfter = 2 * core.Tick
)

// Keeper is the host that keeps the fleet's Leases, or why there is none.
type Keeper struct {
	host        string
	err         error
	Doors       []string // of the fleet
	check       singleflight.Group
	confirmedAt time.Time // when a majority of doors last responded; only used inside check
}

// isMajority reports whether some is more than half of all. In a tie, the half with the first door wins; with two doors that is one host.
func isMajority(some, all []string) bool {
	return 2*len(some) > len(all) || 2*len(some) == len(all) && len(all) > 0 && slices.Contains(some, all[0])
}

// keeperView exposes the keeper to the API. It is safe for concurrent use.
type keeperView struct {
	now       func() time.Time
	current   atomic.Pointer[Keeper]
	lastRound atomic.Int64 // when the last round of the loop began, by the wall clock, in Unix nanoseconds
}
