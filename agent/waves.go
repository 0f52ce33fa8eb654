package agent

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/cluster"
)

// This file keeps how far an update in waves has gone. All hosts receive that; any door may write it.

// stageAfter is how long the other doors wait for the one where the DaemonSet was written to write the next stage.
const stageAfter = 300 * time.Millisecond

// planOf identifies the current revision of a DaemonSet, with its waves.
func (d *entry) planOf() objects.Plan {
	return objects.NewPlan(d.object.UID, currentRevision(d.revisions), d.restartConfig(), d.object.Annotations[daemonset.AnnotationWaves])
}

// stageOf returns how far the current revision has gone through its waves.
func (l *loop) stageOf(name types.NamespacedName, d *entry) daemonset.Stage {
	s := daemonset.Stage{Waves: uint(len(d.waves))}
	if o, ok := l.store.Get(objects.StageKey(name)); s.Waves > 0 && ok {
		stored := objects.Stage(o.Version)
		s.Number, s.Stored = stored.Number(d.planOf()), stored.Identity()
	}
	return s
}

// waveOf returns the wave of a host by its labels; 0 if it is not known.
func (l *loop) waveOf(d *entry, node string) uint {
	n, ok := l.cache.Get(nodes.Resource, "", node)
	if !ok {
		return 0
	}
	return daemonset.WaveOf(d.waves, n.GetLabels())
}

func (l *loop) courseOf(d *entry) daemonset.Course {
	return daemonset.Course{Waves: d.waves, Stage: d.common.Stage, TooOld: l.hostsWithoutWaves(d), Untried: d.stage.untried}
}

// hostsWithoutWaves returns the hosts whose picketd knows no waves, as a text; "" if there are none. No update in waves begins beside them: they never
// agree with the others about its view.
func (l *loop) hostsWithoutWaves(d *entry) string {
	if len(d.waves) == 0 || l.level >= fleetlevel.Waves {
		return ""
	}
	var old []string
	for _, name := range l.rosterNames {
		if n, ok := l.nodes[name]; name != l.node.Name && l.members[name].Alive && (!ok || n.Report.Level < fleetlevel.Waves) {
			old = append(old, name)
		}
	}
	if len(old) == 0 {
		return ""
	}
	return daemonset.Named(old)
}

func (l *loop) applyStage(name types.NamespacedName) {
	if d, ok := l.entries[name]; ok {
		d.viewStale, d.dirty, d.statusStale = true, true, true
	}
}

// advanceStage writes the next stage of an update in waves, if this host is a door. The one where the DaemonSet was written does so at once: the
// others tell it first.
func (l *loop) advanceStage(name types.NamespacedName, d *entry, stage uint, now time.Time) {
	if stage == 0 {
		d.stageDoneSince = time.Time{}
		return
	}
	if l.checkWritable(anyKey) != nil {
		return
	}
	if d.stageDoneSince.IsZero() {
		d.stageDoneSince = now
	}
	at := d.stageDoneSince.Add(stageAfter)
	if writer := l.originOf(d); writer == l.node.Name || !l.members[writer].Alive {
		at = now
	}
	switch {
	case now.Before(at):
		d.wakeUpBy(at)
		return
	case !l.fleet.isSynced():
		d.wakeUpBy(now.Add(tick))
		return
	}
	if err := l.writeStage(name, d, stage, "picketd"); err != nil {
		l.reportFailure("WaveNotBegun", fmt.Errorf("the update of DaemonSet %s stays in its wave: %w", name, err))
		d.wakeUpBy(now.Add(tick))
	}
}

func (l *loop) writeStage(name types.NamespacedName, d *entry, number uint, author string) error {
	before, exists := l.store.Get(objects.StageKey(name))
	plan, stored := d.planOf(), objects.Stage(before.Version)
	if exists && stored.Number(plan) >= number {
		return nil // another door was faster, and the loop is about to hear of it
	}
	stage, ok := objects.NewStage(d.common, plan, number, stored)
	if !ok {
		return errors.New("it has a later version that is not known here yet")
	}
	w := stage.Write(name)
	w.Author = author
	if err := l.commit([]cluster.Write{w}); err != nil {
		return err
	}
	text := l.courseOf(d).Entered(number)
	l.log.Info(text, "daemonset", name, "by", author)
	l.events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.object), corev1.EventTypeNormal, "Wave", text+", by "+author)
	return nil
}

// resignStages signs stages anew whose signer is no longer accepted. A stage has no room for a new generation: its epoch grows.
func (l *loop) resignStages(keys []string) (writes []cluster.Write) {
	for _, key := range keys {
		if name, ok := objects.StagedBy(key); ok && l.checkWritable(key) == nil {
			o, _ := l.store.Get(key)
			writes = append(writes, objects.Stage(o.Version).Renewed().Write(name))
		}
	}
	return writes
}

// wavesAt has the updates that are in waves now. Scrapes read it, which do not wait for the loop.
type wavesAt struct {
	mu  sync.Mutex
	all map[types.NamespacedName]daemonset.Position
}

func (w *wavesAt) set(name types.NamespacedName, at daemonset.Position) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at.Wave == 0 {
		delete(w.all, name)
		return
	}
	if w.all == nil {
		w.all = map[types.NamespacedName]daemonset.Position{}
	}
	w.all[name] = at
}

func (w *wavesAt) list() (waves []metrics.Wave) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for name, at := range w.all {
		waves = append(waves, metrics.Wave{Namespace: name.Namespace, DaemonSet: name.Name, Position: at})
	}
	return waves
}

// Promote ends the open wave of an update, or all waves, for a user (api.Promoter).
func (b *backend) Promote(ctx context.Context, name types.NamespacedName, p api.Promotion, author string) (done string, err error) {
	b.loop.waitForSync(ctx)
	l := b.loop
	err = l.do(ctx, func() error {
		d, ok := l.entries[name]
		if !ok || d.object == nil {
			return apierrors.NewNotFound(resourceDaemonSets, name.Name)
		}
		if err := l.checkWritable(anyKey); err != nil {
			return apierrors.NewForbidden(resourceDaemonSets, name.Name, err)
		}
		l.refreshClasses(d)
		l.refreshView(name, d)
		if p.Generation != 0 && p.Generation != d.shownGeneration {
			return api.NewOtherGeneration(resourceDaemonSets, name.Name, d.shownGeneration, p.Generation)
		}
		if why := l.courseOf(d).Refusal(p.All, d.isPending()); why != "" {
			return apierrors.NewConflict(resourceDaemonSets, name.Name, errors.New(why))
		}
		number, _ := d.common.Stage.Promoted(p.All)
		done = l.courseOf(d).Entered(number)
		if err := l.writeStage(name, d, number, author); err != nil {
			return asStatus(err)
		}
		l.refreshView(name, d)
		l.aggregateStatus(d) // whoever asks next is told of the new stage
		return nil
	})
	return done, err
}
