package gossip

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/memberlist"
)

// PacketSize is the maximum size of memberlist's packets. The others are the bytes that memberlist adds to a message. memberlist
// does not export these constants; a test sends a message of exactly the remaining size.
const (
	PacketSize       = 1400
	compoundOverhead = 2
	partOverhead     = 2 + 1 // the length, and the type of a user message
	labelOverhead    = 2
	cryptOverhead    = 1 + 12 + 16
	kindOverhead     = 1
)

// MaxBroadcast returns the maximum size of a message that fits into a packet, encrypted or not.
func MaxBroadcast(label string) int {
	return PacketSize - compoundOverhead - partOverhead - labelOverhead - len(label) - cryptOverhead - kindOverhead
}

// maxQueued bounds the waiting messages; those sent most often are dropped first.
const maxQueued = 4096

// ErrTooLarge reports a broadcast that does not fit into a packet. memberlist would keep it for ever without sending it.
var ErrTooLarge = errors.New("the message does not fit into one packet")

// Queues holds the messages that wait for room in memberlist's packets. Roster messages have priority over user messages.
type Queues struct {
	Limit   int
	Roster  memberlist.TransmitLimitedQueue
	User    memberlist.TransmitLimitedQueue
	Refused atomic.Uint64
	Dropped atomic.Uint64
}

// NewQueues returns queues for messages of at most limit bytes. nodes returns the number of hosts: in larger fleets each message is
// sent more often.
func NewQueues(limit, retransmitMult int, nodes func() int) *Queues {
	q := &Queues{Limit: limit}
	for _, queue := range []*memberlist.TransmitLimitedQueue{&q.Roster, &q.User} {
		queue.NumNodes, queue.RetransmitMult = nodes, retransmitMult
	}
	return q
}

// Add queues a message. It replaces a queued message of the same name.
func (q *Queues) Add(queue *memberlist.TransmitLimitedQueue, name string, kind byte, payload []byte) error {
	if len(payload) > q.Limit {
		q.Refused.Add(1)
		return fmt.Errorf("cannot broadcast %q (%d bytes, limit %d): %w", name, len(payload), q.Limit, ErrTooLarge)
	}
	queue.QueueBroadcast(broadcast{name: name, message: append([]byte{kind}, payload...)})
	if over := queue.NumQueued() - maxQueued; over > 0 {
		queue.Prune(maxQueued)
		q.Dropped.Add(uint64(over))
	}
	return nil
}

// GetBroadcasts returns messages that fit into limit bytes, counting overhead bytes extra for each.
func (q *Queues) GetBroadcasts(overhead, limit int) [][]byte {
	messages := q.Roster.GetBroadcasts(overhead, limit)
	for _, m := range messages {
		limit -= overhead + len(m)
	}
	if limit <= overhead {
		return messages
	}
	return append(messages, q.User.GetBroadcasts(overhead, limit)...)
}

func (q *Queues) NumQueued() int { return q.Roster.NumQueued() + q.User.NumQueued() }

// broadcast is memberlist's NamedBroadcast.
type broadcast struct {
	name    string
	message []byte
}

func (b broadcast) Name() string    { return b.name }
func (b broadcast) Message() []byte { return b.message }
func (b broadcast) Finished()       {}

func (b broadcast) Invalidates(other memberlist.Broadcast) bool {
	o, ok := other.(memberlist.NamedBroadcast)
	return ok && o.Name() == b.name
}
