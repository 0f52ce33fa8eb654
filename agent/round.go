package agent

import (
	"context"
	"time"

	"github.com/picketd/picket/agent/internal/core"
)

// newRound lists what the loop does after every event, in order.
func (l *Loop) newRound(ctx context.Context) *core.Round {
	return core.NewRound(l.Env,
		// Bring the state up to date.
		everyRound(l.Leases.BeginRound),
		everyRound(func() { l.LocalPods.EnsureAdopted(ctx) }),
		timedWork(l.LocalPods.EnforceDeadlines),
		everyRound(l.Hosts.PublishChanges),
		everyRound(l.LocalPods.ReportPods),
		everyRound(l.Registry.RefreshTerminating),
		everyRound(l.Archive.SaveOwner),
		everyRound(l.Events.Expire),
		everyRoundAt(l.LocalPods.Pods.RetrySaves),
		everyRound(l.Secrets.SyncSecrets),
		everyRoundAt(l.LocalPods.ReleaseWaitingPods),
		everyRoundAt(l.Signer.WatchIdentity),

		// Run the scheduled tasks.
		l.Hosts.ReportTask(),
		l.Signer.ResignOwnTask(),
		l.Signer.OrphansTask(),
		l.Hosts.MembersTask(),
		l.Archive.ArchiveTask(),
		l.Levels.LevelTask(),
		l.Conflicts.PruneTask(),
		l.Secrets.NeedsTask(),
		l.Secrets.DropTask(),
		l.OwnNode.ExpiryTask(),
		l.Daemons.SaveTask(),
		l.Compactor.CompactTask(),
		l.Changelog.CleanTask(),
		l.Services.CheckTask(),
		l.Jobs.ForgetTask(),
		l.Registry.ConfigsTask(),
		l.Registry.DefaultsTask(),

		// Plan, execute and publish.
		everyRound(func() { l.LocalPods.AssignFreedPorts() }), // the planner must know if a port that a warm pod needs is in use
		l.PodRanges,
		timedWork(l.Conflicts.MergeDue),
		l.Rollout,
		l.Jobs,
		timedWork(l.LocalPods.StopWaitingPods), // after the planners, which may stop more pods
		l.Reboot,
		timedWork(l.Progress.AggregateStale), // after reboot: a changed mark makes the statuses stale
		timedWork(l.finishRound),
	)
}

// finishRound asks for another round at once if this round has left work.
func (l *Loop) finishRound(time.Time) time.Duration {
	if l.LocalPods.AssignFreedPorts() || l.Hosts.HasUnpublished() {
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
