package agent

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/state"
)

// When the host shuts down, its pods end as if they were deleted, critical pods after the others, and nothing replaces them. Their
// records say that they were told to stop. So the next agent removes what is left of them and creates new pods, whose restart counts
// begin at 0.

const (
	// shutdownGrace is the longest time that a pod has to end before the host goes down: Kubernetes' default grace period. Critical
	// pods get shutdownGraceCritical after that. Both numbers are those of the kubelet's own example (shutdownGracePeriod,
	// shutdownGracePeriodCriticalPods).
	shutdownGrace         = 30 * time.Second
	shutdownGraceCritical = 10 * time.Second
	// killedWithin is how long the agent waits for a pod after SIGKILL. All these times together are shorter than the unit's
	// TimeoutStopSec.
	killedWithin = 2 * time.Second
	// endedEvery is how often the agent checks whether pods have ended.
	endedEvery = 50 * time.Millisecond
)

// ShutDown ends the pods because the host goes down. It returns when they have ended or their time is over. From then on the agent
// starts nothing, and the caller must end it.
func (a *Agent) ShutDown(ctx context.Context) {
	if a.loop.do(ctx, func() error { a.loop.beginShutdown(); return nil }) != nil {
		return
	}
	for _, wave := range []struct {
		critical bool
		grace    time.Duration
	}{{false, shutdownGrace}, {true, shutdownGraceCritical}} {
		if err := a.stopPods(ctx, wave.critical, wave.grace); err != nil {
			a.log.Warn("some pods were still running when the host went down", "error", err)
		}
	}
}

// stopPods ends the critical pods, or the others, and waits for them.
func (a *Agent) stopPods(ctx context.Context, isCritical bool, grace time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, grace+killedWithin)
	defer cancel()
	var ending []types.UID
	if err := a.loop.do(ctx, func() error {
		ending = a.loop.pods.EndAll(isCritical, grace, a.loop.now())
		a.loop.planAll() // so that other hosts get the new status
		return nil
	}); err != nil {
		return err
	}
	ticker := time.NewTicker(endedEvery)
	defer ticker.Stop()
	for {
		left := 0
		if err := a.loop.do(ctx, func() error { left = a.loop.pods.Running(ending); return nil }); err != nil || left == 0 {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
}

// beginShutdown records that the host is shutting down, and reports it to the other hosts.
func (l *loop) beginShutdown() {
	l.log.Warn("the host is shutting down: its pods stop")
	l.events.Record(l.node.Reference(), corev1.EventTypeNormal, "Shutdown", "Shutdown manager detected shutdown event")
	l.changeStatus(func(w *nodes.Status) { w.GoingDown = true })
}

// statusOnly returns a decision without actions. Other hosts still get the status of the pods, and the planner's memory stays as it was.
func statusOnly(d daemonset.Decision, m state.Memory) daemonset.Decision {
	return daemonset.Decision{Placement: d.Placement, Status: d.Status, Failures: m.Failures, Evictions: m.Evictions, Memory: m.Rollout, Said: d.Said, Next: d.Next}
}
