package leases

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func electionAmong(n int) *election {
	e := &election{host: "door-000", since: time.Now()}
	for i := range n {
		e.doors = append(e.doors, fmt.Sprintf("door-%03d", i))
	}
	e.reachable = e.doors
	return e
}

// In a fleet of many doors the keeper asks a few of them, once for all concurrent requests.
func TestQuorumAsksFewDoors(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		var asked atomic.Int32
		e := electionAmong(100)
		q := &quorum{self: e.host, interrupted: func(time.Time) error { return nil }, ask: func(context.Context, string) (time.Time, bool) {
			asked.Add(1)
			time.Sleep(time.Millisecond)
			return e.since, true
		}}
		var requests sync.WaitGroup
		for range 50 {
			requests.Go(func() {
				if err := q.confirm(e); err != nil {
					t.Error(err)
				}
			})
		}
		requests.Wait()
		if n := asked.Load(); n >= maxVoters {
			t.Errorf("%d doors were asked", n)
		}
	})
}

// The keeper keeps its Leases only if a majority has elected it without interruption.
func TestQuorumNoticesAnotherKeeper(t *testing.T) {
	const always, recently, other, silent = "always", "recently", "other", "silent"
	for _, c := range []struct {
		second, third          string
		confirmed, interrupted bool
	}{
		{always, silent, true, false},
		{recently, always, true, false},
		{recently, other, true, true},
		{recently, silent, true, true},
		{other, other, false, false},
		{other, silent, false, false},
	} {
		simtest.Run(t, func(t *testing.T) {
			e, interrupted := electionAmong(3), false
			q := &quorum{self: e.host, confirmedAt: time.Now(), interrupted: func(time.Time) error { interrupted = true; return nil }}
			q.ask = func(ctx context.Context, door string) (time.Time, bool) {
				switch map[string]string{"door-001": c.second, "door-002": c.third}[door] {
				case always:
					time.Sleep(time.Millisecond)
					return e.since, true
				case recently:
					return time.Now().Add(-time.Second), true
				case silent:
					<-ctx.Done()
				}
				return time.Time{}, false
			}
			time.Sleep(time.Minute)
			if err := q.confirm(e); (err == nil) != c.confirmed || interrupted != c.interrupted {
				t.Errorf("%+v: error %v, interrupted %v", c, err, interrupted)
			}
			if began := time.Now(); !c.confirmed && (q.confirm(e) == nil || time.Since(began) > recheckWait) {
				t.Errorf("%+v: the next request did not fail at once", c)
			}
			time.Sleep(voteTimeout)
		})
	}
}
