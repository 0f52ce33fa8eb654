package agent

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/cluster"
)

// A door of a release below fleet level 7 writes the last stage when the only hosts that are left to update are unreachable. That ends a
// hold without a promotion. A newer host that receives such a stage does not act on it, and a newer door restores the stage before it.

const (
	// trustedStages is the level of the releases whose last stage needs no check.
	trustedStages = 7
	// restoreAfter is how long a door waits for statuses that show that the waves have ended regularly.
	restoreAfter = 2 * time.Second
)

// stageCheck is what this host knows about the stage of an update in waves, besides its stored number.
type stageCheck struct {
	untried bool // see daemonset.Decision.Untried

	plan   objects.Plan // of the last view; zero before the first one
	number uint         // the stage in the last view
	// jumpedAt is when the stage changed to the last one from an earlier one than the last but one; zero if that needs no check any more.
	jumpedAt time.Time
	before   uint // the stage before the jump
}

// record records the stage of a new view.
func (c *stageCheck) record(plan objects.Plan, s daemonset.Stage, now time.Time) {
	if plan != c.plan {
		c.number, c.jumpedAt = 0, time.Time{}
	}
	switch {
	case s.Waves == 0 || s.Number < 2*s.Waves-1:
		c.jumpedAt = time.Time{}
	case c.plan != objects.Plan{} && c.number < 2*s.Waves-2:
		c.jumpedAt, c.before = now, c.number
	}
	c.plan, c.number = plan, s.Number
}

// reviewStage returns until when the DaemonSet is not planned because its stage is in doubt. A door restores the earlier stage then. A plain
// host waits for a door to do that, and otherwise has to accept the stage.
func (l *loop) reviewStage(name types.NamespacedName, d *entry, now time.Time) (until time.Time) {
	c := &d.stage
	if d.object == nil {
		return until
	}
	l.refreshView(name, d)
	if c.jumpedAt.IsZero() {
		return until
	}
	stored, _ := l.store.Get(objects.StageKey(name))
	writer, known := l.nodes[stored.Origin]
	if known && writer.Report.Level >= trustedStages || !l.skipsGate(d) || !now.Before(c.jumpedAt.Add(lateAfter)) && l.checkWritable(anyKey) != nil {
		c.jumpedAt = time.Time{}
		return until
	}
	if at := c.jumpedAt.Add(restoreAfter); now.Before(at) {
		return at
	}
	if l.checkWritable(anyKey) == nil {
		l.restoreStage(name, d, stored)
	}
	return now.Add(tick)
}

// skipsGate reports whether the jump has passed a wave with a hold or a soak time, after which some hosts still run an older revision and
// none runs the new one.
func (l *loop) skipsGate(d *entry) bool {
	if _, ran := daemonset.Earlier(d.object, d.revisions); ran {
		return false
	}
	statuses := l.statusesOf(d)
	waves := make([]uint, len(statuses))
	for i := range statuses {
		waves[i] = l.waveOf(d, statuses[i].Node)
	}
	for gate := d.stage.before/2 + 1; gate < uint(len(d.waves)); gate++ {
		if w := d.waves[gate-1]; !w.Hold && w.Soak == 0 || gate > 1 && !slices.Contains(waves, gate) {
			continue
		}
		var old, updated bool
		for i, s := range statuses {
			if waves[i] > gate && s.Placed && s.HasPod {
				current := s.Updated && s.Generation == d.object.Generation
				old, updated = old || !current, updated || current
			}
		}
		if old && !updated {
			return true
		}
	}
	return false
}

// restoreStage replaces the stored stage by the one before the jump.
func (l *loop) restoreStage(name types.NamespacedName, d *entry, stored cluster.Object) {
	c := &d.stage
	stage, ok := objects.NewStage(d.common, c.plan, c.before, objects.Stage(stored.Version))
	if !ok {
		return // the stage belongs to a later version of the DaemonSet, which is about to arrive
	}
	text := fmt.Sprintf("the picketd of %s is an older release, and has ended all waves while other hosts were unreachable; "+
		"the update continues at wave %d: upgrade that host", stored.Origin, c.before/2+1)
	if err := l.commit([]cluster.Write{stage.Write(name)}); err != nil {
		l.reportFailure("WaveNotRestored", fmt.Errorf("the update of DaemonSet %s is stalled: cannot restore its wave: %w", name, err))
		return
	}
	l.log.Warn(text, "daemonset", name)
	l.events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.object), corev1.EventTypeWarning, "WaveRestored", text)
}
