package specs

import (
	"time"

	"github.com/picketd/picket/agent/daemonset"
)

// Classes has the class of every other host's status for one DaemonSet, one byte each, by the host's number. The statuses themselves stay
// encoded in package cluster, so a status that concerns no update costs the same in a fleet of any size.
type Classes struct {
	ByNumber []daemonset.Class
	Count    [daemonset.Classes]int32
	Latest   time.Time // the latest Status.Since
}

// Set notes a host's class, and since when its status holds.
func (c *Classes) Set(number int, now daemonset.Class, since time.Time) (before daemonset.Class) {
	if since.After(c.Latest) {
		c.Latest = since
	}
	for len(c.ByNumber) <= number {
		c.ByNumber = append(c.ByNumber, daemonset.ClassNone)
		c.Count[daemonset.ClassNone]++
	}
	before, c.ByNumber[number] = c.ByNumber[number], now
	c.Count[before]--
	c.Count[now]++
	return before
}

// PeerCache is what this host knows of the others for one DaemonSet. While that is updated, each plan and each sum reads it all: then it is kept,
// and only what has changed is made again. In a large fleet it takes megabytes.
type PeerCache struct {
	ByHost map[string]daemonset.PeerStatus // by host; nil if it is not kept
	Peers  map[string]daemonset.Peer       // what the rule of updates reads of them
	Stale  map[string]bool                 // the hosts whose word has to be made again
	Quiet  map[string]bool
}

// Invalidate notes that something about a host has changed.
func (w *PeerCache) Invalidate(node string) {
	if w.ByHost != nil {
		w.Stale[node] = true
	}
}
