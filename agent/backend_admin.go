package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/levels"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/window"
)

// Backup implements api.Backups. It returns all user objects; every door has all of them.
func (b *Backend) Backup(ctx context.Context) (file backup.File, err error) {
	b.Loop.WaitAfterStart(ctx, cluster.ContentsPresent)
	missing, err := b.Loop.Recovery.BackupProblems(ctx)
	if err != nil {
		return file, err
	}
	file, err = b.Loop.Registry.CreateBackup(ctx, b.Loop.Store.All())
	file.Problems = append(file.Problems, missing...)
	return file, err
}

// Restore implements api.Backups. It writes the objects of a backup in one transaction.
func (b *Backend) Restore(ctx context.Context, list []backup.Object, o backup.Options) (results []backup.Result, err error) {
	b.Loop.WaitAfterStart(ctx, cluster.ContentsPresent)
	lost, err := b.Loop.Recovery.LostVersions(ctx, list)
	if err != nil {
		return nil, err
	}
	err = b.Loop.Do(ctx, func() error {
		b.Loop.Refresh()
		return b.Loop.RetryOnConflict(func() (err error) {
			results, err = b.Loop.Registry.RestoreObjects(list, o, lost)
			return err
		})
	})
	if err == nil && !o.DryRun && len(results) > 0 && !slices.ContainsFunc(results, func(r backup.Result) bool { return r.Outcome == backup.Refused }) {
		err = b.Loop.Recovery.Restored(ctx, list)
	}
	return results, err
}

// FleetLevel implements api.Levels.
func (b *Backend) FleetLevel(ctx context.Context) (fleetlevel.Status, error) {
	var s fleetlevel.Status
	if err := b.Loop.Do(ctx, func() error { s = b.Loop.Levels.LevelStatus(); return nil }); err != nil {
		return fleetlevel.Status{}, err
	}
	return s, nil
}

// RaiseFleetLevel implements api.Levels. It raises the fleet level immediately to the highest level that all hosts support.
func (b *Backend) RaiseFleetLevel(ctx context.Context, author string) (done string, err error) {
	b.Loop.WaitAfterStart(ctx, cluster.ContentsPresent)
	b.Loop.Levels.WaitForReports(ctx)
	err = b.Loop.Do(ctx, func() error {
		b.Loop.Hosts.RefreshMembers()
		s := b.Loop.Levels.LevelStatus()
		switch err := b.Loop.CheckWritable(objects.LevelKey); {
		case err != nil:
			return apierrors.NewForbidden(nodes.Resource, "", err)
		case s.Next > s.Level:
			done = fmt.Sprintf("the upgrade is finished (level %d)", s.Next)
			return b.Loop.Levels.UpgradeFormatLevel(s.Next, author)
		case len(s.HeldBackBy) > 0:
			cause, fix := levels.DescribeHeldBack(s)
			return apierrors.NewConflict(nodes.Resource, append(s.Outdated(), s.Unreported...)[0], fmt.Errorf(
				"cannot finish the upgrade: %s, so the fleet stays at level %d. %s", cause, s.Level, fix))
		}
		done = fmt.Sprintf("no upgrade is pending: the fleet already uses all features that its hosts support (level %d)", s.Level)
		return nil
	})
	return done, err
}

// Revoke implements api.Revocations. It revokes certificates of a user.
func (b *Backend) Revoke(ctx context.Context, asked api.Revocation) (done string, err error) {
	r := pki.Revocation(asked)
	b.Loop.WaitAfterStart(ctx, cluster.ContentsPresent)
	err = b.Loop.Do(ctx, func() (err error) {
		b.Loop.Refresh()
		r, err = b.Loop.Revocations.RevokeUser(r)
		return err
	})
	if err != nil {
		return "", err
	}
	if r.Serial != "" {
		return fmt.Sprintf("the certificate %s is revoked", r.Serial), nil
	}
	if wait := time.Until(r.Time.Add(time.Second)); wait <= time.Second { // longer if an earlier revocation came from a door whose clock was ahead
		select { // so that certificates issued from now on have a later time, in whole seconds
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	return fmt.Sprintf("all certificates issued to %s so far are revoked. A new certificate is accepted if it is issued after %s, by the clock of "+
		"the issuing machine",
		r.User, r.Time.Format(time.RFC3339)), nil
}

// Revocations implements api.Revocations.
func (b *Backend) Revocations() ([]api.Revocation, error) {
	list := []api.Revocation{}
	for _, o := range b.Loop.Store.All() {
		if !objects.IsRevocation(o.Key) {
			continue
		}
		r, err := objects.ReadRevocation(o)
		if err != nil {
			return nil, fmt.Errorf("cannot read %s: %w", o.Key, err)
		}
		list = append(list, api.Revocation(r))
	}
	slices.SortFunc(list, func(a, b api.Revocation) int {
		return cmp.Or(cmp.Compare(a.User, b.User), cmp.Compare(a.Serial, b.Serial))
	})
	return list, nil
}

// Promote implements api.Promoter. It completes the open wave of an update, or all waves.
func (b *Backend) Promote(ctx context.Context, name types.NamespacedName, p api.Promotion, author string) (done string, err error) {
	b.Loop.WaitAfterStart(ctx, cluster.ContentsPresent)
	l := b.Loop
	err = l.Do(ctx, func() error {
		if p.Job {
			var err error
			done, err = l.Jobs.Promote(name, p, author)
			return err
		}
		d, ok := l.Specs.Entries[name]
		if !ok || d.Object == nil || d.Job != nil {
			return apierrors.NewNotFound(objects.ResourceDaemonSets, name.Name)
		}
		if err := l.CheckWritable(core.AnyKey); err != nil {
			return apierrors.NewForbidden(objects.ResourceDaemonSets, name.Name, err)
		}
		l.Progress.RefreshClasses(d)
		l.Progress.RefreshView(name, d)
		if p.Generation != 0 && p.Generation != d.ShownGeneration {
			return api.NewOtherGeneration(objects.ResourceDaemonSets, name.Name, d.ShownGeneration, p.Generation)
		}
		if why := l.Progress.CourseOf(d).Refusal(p.All, d.IsPending()); why != "" {
			return apierrors.NewConflict(objects.ResourceDaemonSets, name.Name, errors.New(why))
		}
		l.Progress.AggregateStatus(d)
		if !p.All && slices.ContainsFunc(d.Object.Status.Conditions, func(c appsv1.DaemonSetCondition) bool { return c.Reason == reasons.WindowClosed }) {
			return apierrors.NewConflict(objects.ResourceDaemonSets, name.Name, window.ErrUnfinishedWave)
		}
		number, _ := d.Common.Stage.Promoted(p.All)
		done = l.Progress.CourseOf(d).Entered(number)
		if err := l.Rollout.WriteStage(name, d, number, author); err != nil {
			return core.AsStatus(err)
		}
		l.Progress.RefreshView(name, d)
		l.Progress.AggregateStatus(d) // so that the next request sees the new stage
		return nil
	})
	return done, err
}
