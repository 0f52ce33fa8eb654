package cluster

import "time"

// smallFleet is the number of other hosts up to which replication does everything at once.
const smallFleet = 8

// pace holds the delays that keep a host's number of messages independent of the size of the fleet. In a large fleet something changes all
// the time, and a message costs more than the few changes in it. Pauses follow a message, so a single change is not delayed.
type pace struct {
	// push is the pause after each push to a neighbour.
	push time.Duration
	// statuses is the pause after a push until more statuses are pushed to a child in the tree. Objects, and statuses for which the receiver waits, end it.
	statuses time.Duration
	// hints is the pause after this host has gossiped its digests, and after it has compared because of another host's digests.
	hints time.Duration
	// neighbours is the pause after the neighbours were computed.
	neighbours time.Duration
	// silence is how long a host that gossip reports as dead is pinged at least. All hosts check it, and one mistake is a false alarm.
	silence time.Duration
}

const (
	// maxChangePause bounds the pause between two changes of the neighbours.
	maxChangePause = 6 * time.Second
	// settleTime is how long the neighbours stay after the last change of the membership, while many hosts join at once.
	settleTime = 5 * time.Second
)

const (
	// parentSpeedup divides pace.statuses for the parent in the tree, which gets only the statuses of this host's subtree.
	parentSpeedup = 4
	// ringSlowdown multiplies it for neighbours on the ring, which get the same statuses through the tree unless a host has failed. It
	// also multiplies the pause that overload adds for objects.
	ringSlowdown = 5
)

func paceOf(otherHosts int) pace {
	beyond := time.Duration(max(otherHosts-smallFleet, 0))
	return pace{
		push:       min(time.Duration(otherHosts)*50*time.Microsecond, 20*time.Millisecond),
		statuses:   min(beyond*7*time.Millisecond, 600*time.Millisecond),
		hints:      min(beyond*200*time.Millisecond, 2*compareEvery),
		silence:    min(beyond*20*time.Millisecond, 2*time.Second),
		neighbours: min(refreshEvery+beyond*10*time.Millisecond, time.Second),
	}
}
