package leases

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/picketd/picket/agent/internal/core"
)

// stalledAfter is the time between two rounds of the loop after which other hosts may have elected another keeper.
const stalledAfter = 2 * core.Tick

// election is this host's choice of the host that keeps the fleet's Leases. It is immutable.
type election struct {
	doors     []string // of the fleet, sorted
	reachable []string // among doors
	host      string
	err       error     // why host is ""
	since     time.Time // when host last changed
}

// isMajority reports whether some is more than half of all. In a tie, the half with the first door wins; with two doors that is one host.
func isMajority(some, all []string) bool {
	return 2*len(some) > len(all) || (2*len(some) == len(all) && len(all) > 0 && slices.Contains(some, all[0]))
}

// keeperView exposes the keeper to the API. It is safe for concurrent use.
type keeperView struct {
	now       func() time.Time
	current   atomic.Pointer[election]
	lastRound atomic.Int64 // when the last round of the loop began, by the wall clock, in Unix nanoseconds
}

// Host returns the host that keeps the fleet's Leases, or why there is none.
func (v *keeperView) Host() (string, error) {
	e := v.election()
	return e.host, e.err
}

func (v *keeperView) election() *election {
	e := v.current.Load()
	switch {
	case e == nil:
		return &election{err: errors.New("picketd has just started")}
	case v.isStalled():
		return &election{err: errors.New("picketd was stalled and must sync with its peers first")}
	}
	return e
}

// isStalled reports whether the loop's last round began long ago. It uses the wall clock, because the monotonic clock stops during suspend.
func (v *keeperView) isStalled() bool {
	return time.Duration(v.now().UnixNano()-v.lastRound.Load()) > stalledAfter
}
