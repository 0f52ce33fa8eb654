// Package pruner deletes the objects that no manifest file defines any more. It asks every door for its files, and executes the decision
// of package prune. Nothing is sent or computed until a user asks, or a door has dropped an object.
package pruner

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/progress"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/prune"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// Interval is how often a door that prunes automatically looks for objects.
	Interval = time.Minute
	// AutomaticQuiet is how long all directories must be unchanged before a door prunes automatically. It covers a tool that removes the old
	// files from all doors before it copies the new ones.
	AutomaticQuiet = 5 * time.Minute
	// manualQuiet is the same for `picket prune`. It covers an editor that replaces a file.
	manualQuiet = 2 * time.Second
	// manualAttempts is how often `picket prune` asks while the files or objects are changing, with a pause of manualQuiet.
	manualAttempts = 8
)

// Pruner implements api.Pruner. Its exported methods run outside the agent's loop, and are safe for concurrent use.
type Pruner struct {
	*core.Env
	Specs     *specs.Manager
	Hosts     *hosts.Manager
	Progress  *progress.Manager
	Files     *filesync.Consumer
	Directory *manifest.Directory
	Audit     *slog.Logger
}

// Prune executes a user's request.
func (p *Pruner) Prune(ctx context.Context, r prune.Request) (prune.Result, error) {
	if !r.Rescan && r.DryRun {
		return p.attempt(ctx, r, 0)
	}
	r.Rescan = true
	p.WaitAfterStart(ctx, cluster.ContentsPresent)
	changing := func(b prune.Blocker) bool {
		return b.Reason == prune.DirectoryChanging || b.Reason == prune.DoorsDiffer
	}
	for n := 1; ; n++ {
		result, err := p.attempt(ctx, r, manualQuiet)
		if err != nil || n == manualAttempts || !slices.ContainsFunc(result.Blockers, changing) {
			return result, err
		}
		if !chans.Sleep(ctx, manualQuiet) {
			return result, ctx.Err()
		}
	}
}

// PruneAutomatically prunes if this host is a door and nothing blocks it. `picket status` shows the blockers. It reports its own errors.
func (p *Pruner) PruneAutomatically(ctx context.Context) {
	if !p.Fleet.SelfIsDoor() {
		return
	}
	result, err := p.attempt(ctx, prune.Request{DryRun: true}, AutomaticQuiet)
	if err == nil && len(result.Objects) > 0 && len(result.Blockers) == 0 {
		_, err = p.attempt(ctx, prune.Request{Rescan: true, User: "picketd@" + p.Node.Name}, AutomaticQuiet)
	}
	if err != nil && ctx.Err() == nil && !apierrors.IsForbidden(err) { // the Node of a deleted or outdated door already shows that
		p.ReportFailure(reasons.PruneFailed, fmt.Errorf("cannot prune: %w", err))
	}
}

// ForgetMoved forgets this door's dropped objects that a file on another door defines. That door drops them when its file is removed.
// Otherwise they would be pruned as soon as that door is reinstalled or deleted. It reports its own errors.
func (p *Pruner) ForgetMoved(ctx context.Context) {
	if len(p.Files.Dropped()) == 0 || !p.Fleet.SelfIsDoor() {
		return
	}
	// The own inventory comes first, so that two doors never both forget an object, each because of the other's file.
	own := p.takeInventory(ctx, false)
	if len(own.Defined) == 0 || own.Quiet < Interval { // the dropped objects of an empty directory cause prune.DirectoryEmpty
		return
	}
	var doors []prune.Door
	err := p.Do(ctx, func() error {
		doors, _ = p.listDoors()
		return nil
	})
	if err != nil {
		return // the agent is stopping
	}
	p.askDoors(ctx, doors[1:], false)
	if err := p.Files.ForgetDropped(prune.FindMoved(own.Dropped, doors[1:])); err != nil {
		p.ReportFailure(reasons.PruneFailed, fmt.Errorf("cannot record that manifests have moved to another door: %w", err))
	}
}

// attempt asks the doors once, decides, and deletes the objects unless it is a dry run or is blocked.
func (p *Pruner) attempt(ctx context.Context, r prune.Request, quiet time.Duration) (prune.Result, error) {
	in := prune.Input{AllowEmpty: r.AllowEmpty, Quiet: quiet}
	result, announced := prune.NewResult(), false
	result.DryRun = r.DryRun
	err := p.Do(ctx, func() error {
		in.Doors, announced = p.listDoors()
		return p.CheckWritable(core.AnyKey)
	})
	if err != nil {
		return prune.Result{}, core.AsStatus(err)
	}
	if !r.Rescan && !announced && len(p.Files.Dropped()) == 0 {
		return result, nil
	}
	if r.Rescan {
		p.Fleet.CatchUp.Wait(ctx, cluster.UpToDate) // for the revisions that hosts run; prune.DoorsDiffer covers the objects
	}
	p.askDoors(ctx, in.Doors, r.Rescan)
	err = p.Do(context.WithoutCancel(ctx), func() error { // a deletion must reach the audit log, even if the client is gone
		p.Objects.Refresh()
		return p.RetryOnConflict(func() (err error) {
			result, err = p.decideAndDelete(in, r)
			return err
		})
	})
	if err != nil {
		return prune.Result{}, core.AsStatus(err)
	}
	if !r.DryRun && len(result.Blockers) == 0 {
		p.recordDeletions(result.Objects, r.User)
	}
	return result, nil
}

// decideAndDelete runs in the loop, so that no object changes between the decision and the deletion. It deletes all objects or none.
func (p *Pruner) decideAndDelete(in prune.Input, r prune.Request) (result prune.Result, err error) {
	in.Stored = p.readDropped(in.Doors)
	if len(in.Stored) > 0 {
		in.Uses, err = p.listUses(in.Stored)
		if err != nil {
			return result, err
		}
	}
	result = prune.Decide(in)
	result.DryRun = r.DryRun
	if r.DryRun || len(result.Blockers) > 0 {
		return result, nil
	}
	var writes []cluster.Write
	for _, o := range result.Objects {
		// The tombstone has no earlier contents. They only serve to refuse a file that is late, and no door has such a file any more. A file
		// that returns, as after git revert, is therefore applied.
		writes = append(writes, cluster.Write{
			Key: objects.Key(manifest.Ref(o.Ref)), Deleted: true, Author: r.User + " (prune)", Past: []objects.Content{}, Seen: true,
		})
	}
	return result, p.Commit(writes)
}

// recordDeletions writes an audit line and an event for each deleted object.
func (p *Pruner) recordDeletions(deleted []prune.Object, user string) {
	for _, o := range deleted {
		p.Audit.Info("audit", "user", user, "verb", "delete", "resource", objects.Resources[o.Kind].Resource, "namespace", o.Namespace, "name", o.Name,
			"reason", "prune", "file", o.File)
		p.Events.Record(corev1.ObjectReference{Kind: o.Kind, Namespace: o.Namespace, Name: o.Name}, corev1.EventTypeNormal, reasons.Pruned,
			fmt.Sprintf("Deleted by %s, because no manifest file defines it any more; it was in %s", user, o.File))
	}
}
