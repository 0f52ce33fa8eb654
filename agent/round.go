package agent

import (
	"context"
	"time"

	"github.com/picketd/picket/agent/internal/core"
)

// newRound lists what the loop does after every event, in order.
func (l *loop) newRound(ctx context.Context) *core.Round {
	return core.NewRound(l.Env,
		// Bring the state up to date.
		everyRound(l.leases.BeginRound),
		everyRound(func() { l.localPods.EnsureAdopted(ctx) }),
		timedWork(l.localPods.EnforceDeadlines),
		everyRound(l.hosts.PublishChanges),
		everyRound(l.localPods.ReportPods),
		everyRound(l.registry.RefreshTerminating),
		everyRound(l.archive.SaveOwner),
		everyRound(l.Events.Expire),
		everyRoundAt(l.localPods.Pods.RetrySaves),
		everyRound(l.secrets.SyncSecrets),
		everyRoundAt(l.localPods.ReleaseWaitingPods),
		everyRoundAt(l.signer.WatchIdentity),

		// Run the scheduled tasks.
		l.hosts.ReportTask(),
		l.signer.ResignOwnTask(),
		l.signer.OrphansTask(),
		l.hosts.MembersTask(),
		l.archive.ArchiveTask(),
		l.levels.LevelTask(),
		l.conflicts.PruneTask(),
		l.secrets.NeedsTask(),
		l.secrets.DropTask(),
		l.ownNode.ExpiryTask(),
		l.compactor.CompactTask(),
		l.changelog.CleanTask(),
		l.services.CheckTask(),
		l.jobs.ForgetTask(),
		l.registry.ConfigsTask(),
		l.registry.DefaultsTask(),

		// Plan, execute and publish.
		everyRound(func() { l.localPods.AssignFreedPorts() }), // the planner must know if a port that a warm pod needs is in use
		l.podRanges,
		timedWork(l.conflicts.MergeDue),
		l.rollout,
		l.jobs,
		timedWork(l.localPods.StopWaitingPods), // after the planners, which may stop more pods
		l.reboot,
		timedWork(l.progress.AggregateStale), // after reboot: a changed mark makes the statuses stale
		timedWork(l.finishRound),
	)
}

// finishRound asks for another round at once if this round has left work.
func (l *loop) finishRound(time.Time) time.Duration {
	if l.localPods.AssignFreedPorts() || l.hosts.HasUnpublished() {
		return 0
	}
	return core.Tick
}

// timedWork makes core.Work of a function that returns how long the loop may sleep.
type timedWork func(now time.Time) time.Duration

func (f timedWork) RunDue(_ context.Context, now time.Time) time.Duration { return f(now) }

// everyRound makes core.Work of a function that never needs to wake the loop.
func everyRound(f func()) timedWork { return everyRoundAt(func(time.Time) { f() }) }

// everyRoundAt is everyRound for a function that takes the time of the round.
func everyRoundAt(f func(now time.Time)) timedWork {
	return func(now time.Time) time.Duration { f(now); return core.Tick }
}
