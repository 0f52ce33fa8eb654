package agent

import (
	"context"
	"errors"
	"time"

	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/cluster"
)

// reachTimeout is how long a starting agent waits for further hosts after the first has answered. Some may be down.
const reachTimeout = 2 * time.Second

// learnFleet closes fleetKnown when the cache shows the pods and the hosts as they were before the agent's start, or after
// cluster.SyncTimeout. A client that read them earlier would take the missing pods for deleted, and healthy hosts for unreachable.
func (l *loop) learnFleet(ctx context.Context) {
	defer close(l.fleetKnown)
	ctx, cancel := context.WithTimeout(ctx, cluster.SyncTimeout)
	defer cancel()
	podapi.AwaitAdoption(ctx, l.localPods.AdoptionDone)
	if _, roster := l.Fleet.Standings(); len(roster) <= 1 {
		return
	}
	l.Fleet.CatchUp.Wait(ctx, cluster.InitialSync)
	for synced := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		err := l.Do(ctx, func() error {
			l.Refresh()
			if l.progress.StatusesChanged(); l.hosts.HasUnpublished() || !l.hosts.AllReachable() && time.Since(synced) < reachTimeout {
				return errFleetIncomplete
			}
			return nil
		})
		if !errors.Is(err, errFleetIncomplete) {
			return
		}
	}
}

var errFleetIncomplete = errors.New("some hosts are not published yet")
