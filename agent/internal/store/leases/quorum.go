package leases

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
)

const (
	// QuorumTTL is how long the keeper serves requests before it asks the doors again.
	QuorumTTL = 2 * time.Second
	// maxVoters limits the doors that vote: the first by name. It is odd, so that there is no tie.
	maxVoters = 15
	// voteTimeout bounds one check.
	voteTimeout = 1500 * time.Millisecond
	// recheckWait is how long a request waits for a check after a failed one. client-go tries to release a Lease before it stops
	// leading, so a slow error would let its leader outlast the Lease.
	recheckWait = 250 * time.Millisecond
)

// quorum checks that a majority of doors has elected this host. Every door elects one keeper at a time, and any two majorities share a
// door. So if a majority has elected this host since the previous check, no other keeper has passed a check meanwhile.
// It is safe for concurrent use.
type quorum struct {
	self string
	// ask returns since when another door has elected this host. ok is false if it has not, or does not respond.
	ask func(ctx context.Context, door string) (since time.Time, ok bool)
	// interrupted is called during a check if another host may have been the keeper until the given time.
	interrupted func(until time.Time) error

	flight singleflight.Group

	mu          sync.Mutex
	confirmedAt time.Time // when the last successful check began
	failure     error     // of the last check
}

// vote is the answer of a door.
type vote struct {
	door  string
	since time.Time
	ok    bool
}

// last returns when the last successful check began, and the error of the last check.
func (q *quorum) last() (time.Time, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.confirmedAt, q.failure
}

// confirm returns an error unless a majority had elected this host less than QuorumTTL ago. Concurrent calls share one check.
func (q *quorum) confirm(e *election) error {
	confirmedAt, failure := q.last()
	if time.Since(confirmedAt) < QuorumTTL {
		return nil
	}
	var impatient <-chan time.Time
	if failure != nil {
		impatient = time.After(recheckWait)
	}
	select {
	case result := <-q.flight.DoChan("", func() (any, error) { return nil, q.check(e) }):
		return result.Err
	case <-impatient:
		return failure
	}
}

func (q *quorum) check(e *election) error {
	ctx, cancel := context.WithTimeout(context.Background(), voteTimeout)
	time.AfterFunc(voteTimeout, cancel) // votes that are not needed still finish, so that their connections stay open
	began := time.Now()
	previous, _ := q.last()
	since, err := q.collect(ctx, e, previous)
	if err == nil && since.After(previous) {
		err = q.interrupted(since)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.failure = err
	if err == nil {
		q.confirmedAt = began
	}
	return err
}

// collect returns since when a majority has elected this host. It stops waiting for votes once that time is not after previous.
func (q *quorum) collect(ctx context.Context, e *election, previous time.Time) (time.Time, error) {
	voters := e.doors[:min(len(e.doors), maxVoters)]
	answers, asked := make(chan vote, len(voters)), 0
	for _, door := range voters {
		if !slices.Contains(e.reachable, door) {
			continue
		}
		asked++
		go func() {
			v := vote{door: door, since: e.since, ok: true}
			if door != q.self {
				v.since, v.ok = q.ask(ctx, door)
			}
			answers <- v
		}()
	}
	var votes []vote
	for range asked {
		if v := <-answers; v.ok {
			votes = append(votes, v)
		}
		if since, ok := majoritySince(votes, voters); ok && !since.After(previous) {
			break
		}
	}
	since, ok := majoritySince(votes, voters)
	if !ok {
		return since, fmt.Errorf("only %d of %d doors respond to %s and accept it, and more than half are needed", len(votes), len(voters), q.self)
	}
	return since, nil
}

// majoritySince returns the earliest time at which the votes were a majority. It sorts them.
func majoritySince(votes []vote, voters []string) (since time.Time, ok bool) {
	slices.SortFunc(votes, func(a, b vote) int { return a.since.Compare(b.since) })
	var doors []string
	for _, v := range votes {
		doors = append(doors, v.door)
		if isMajority(doors, voters) {
			return v.since, true
		}
	}
	return time.Time{}, false
}
