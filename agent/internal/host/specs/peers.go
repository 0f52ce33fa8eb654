package specs

import (
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/instant"
)

// Classes has the class of every other host's status for one DaemonSet, one byte each, by the host's number. The statuses themselves stay
// encoded in package cluster, so a status that concerns no update costs the same in a fleet of any size.
type Classes struct {
	ByNumber []daemonset.Class
	Count    [daemonset.Classes]int32
	Latest   time.Time // the latest Status.Since
}

// Set records a host's class, and since when its status holds.
func (c *Classes) Set(number int, now daemonset.Class, since time.Time) (before daemonset.Class) {
	c.Latest = instant.Max(c.Latest, since)
	for len(c.ByNumber) <= number {
		c.ByNumber = append(c.ByNumber, daemonset.ClassNone)
		c.Count[daemonset.ClassNone]++
	}
	before, c.ByNumber[number] = c.ByNumber[number], now
	c.Count[before]--
	c.Count[now]++
	return before
}

// Awaited is the state of a live host whose acknowledgment is due.
type Awaited struct {
	Since        time.Time
	Last         daemonset.Digest // the view in its status at that time
	Entry        uint64           // its entry in the roster at that time
	Interrupted  time.Time        // since when its acknowledgment is no longer due; zero if it is
	Unresponsive bool             // it counts as failed until it acknowledges another view or raises its entry
	Reported     bool             // it has sent a status since it became unresponsive
}

// PeerCache has the decoded statuses of other hosts for one DaemonSet. It exists only during an update, when every plan and every status
// computation reads all of it, because it takes megabytes in a large fleet.
type PeerCache struct {
	ByHost map[string]daemonset.PeerStatus // nil if the cache is not in use
	Peers  map[string]daemonset.Peer       // the input of the update rule
	Stale  map[string]bool                 // the hosts whose entries must be recomputed
	Waves  map[string]uint                 // the wave of each host by its labels, which are expensive to read
}

// Invalidate marks the entries of a host as stale.
func (w *PeerCache) Invalidate(node string) {
	delete(w.Waves, node)
	w.InvalidateStatus(node)
}

// InvalidateStatus is Invalidate for a host whose labels have not changed.
func (w *PeerCache) InvalidateStatus(node string) {
	if w.ByHost != nil {
		w.Stale[node] = true
	}
}

// Clear frees the cache.
func (w *PeerCache) Clear() { *w = PeerCache{} }
