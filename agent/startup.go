package agent

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/sys/chans"
)

// reachTimeout is how long a starting agent waits for further hosts after the first has answered. Some may be down.
const reachTimeout = 2 * time.Second

// learnFleet closes fleetKnown when the cache shows the pods and the hosts as they were before the agent's start. A client that read them
// earlier would take the missing pods for deleted, and healthy hosts for unreachable.
func (l *Loop) learnFleet(ctx context.Context) {
	defer close(l.fleetKnown)
	podapi.AwaitAdoption(ctx, l.LocalPods.AdoptionDone)
	l.pollLoop(ctx, cluster.SyncTimeout, l.hasPlanned)
	l.Fleet.WithdrawEarlierStatuses()
	if _, roster := l.Fleet.Standings(); len(roster) <= 1 || !l.Fleet.CatchUp.Wait(ctx, cluster.InitialSync) {
		return
	}
	l.pollLoop(ctx, reachTimeout, l.Hosts.AllReachable)
	l.pollLoop(ctx, cluster.SyncTimeout, func() bool {
		l.Refresh()
		l.Progress.StatusesChanged()
		return !l.Hosts.HasUnpublished()
	})
}

// hasPlanned reports whether the workloads have been planned with the running containers, or cannot be.
func (l *Loop) hasPlanned() bool {
	if !l.LocalPods.Adopted {
		return !l.ContainerdUp.Load()
	}
	for _, d := range l.Specs.Entries {
		if d.IsDue(l.Now()) {
			return false
		}
	}
	return true
}

// pollLoop calls done in the loop until it returns true, or until the timeout. A busy loop extends the wait.
func (l *Loop) pollLoop(ctx context.Context, timeout time.Duration, done func() bool) {
	const pause = 50 * time.Millisecond
	var finished atomic.Bool
	for range timeout / pause {
		if l.Do(ctx, func() error { finished.Store(done()); return nil }) != nil || finished.Load() {
			return
		}
		chans.Sleep(ctx, pause)
	}
}
