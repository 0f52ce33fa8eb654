package rollout

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/progress"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// AdvanceStage writes the next stage of an update in waves, if this host is a door. The door where the DaemonSet was written does not wait,
// because it receives the statuses first.
func (m *Manager) AdvanceStage(name types.NamespacedName, d *specs.Entry, stage uint, now time.Time) {
	if stage == 0 {
		d.StageDoneSince = time.Time{}
		return
	}
	if !m.isActiveDoor() {
		return
	}
	if d.StageDoneSince.IsZero() {
		d.StageDoneSince = now
	}
	writeAt := d.StageDoneSince.Add(m.hosts.Doors.Delay(m.Node.Name, m.specs.OriginOf(d)))
	if now.Before(writeAt) {
		d.WakeUpBy(writeAt)
		return
	}
	if !m.Fleet.CatchUp.Has(cluster.InitialSync) {
		d.WakeUpBy(now.Add(core.Tick))
		return
	}
	if err := m.WriteStage(name, d, stage, "picketd"); err != nil {
		m.ReportFailure(reasons.WaveNotBegun, fmt.Errorf("cannot advance %s to the next wave: %w", objects.WorkloadRef(name), err))
		d.WakeUpBy(now.Add(core.Tick))
	}
}

// WriteStage stores the stage of an update in waves, unless a later stage is stored.
func (m *Manager) WriteStage(name types.NamespacedName, d *specs.Entry, number uint, author string) error {
	before, exists := m.Store.Get(objects.StageKey(name))
	plan, stored := d.PlanOf(), objects.Stage(before.Version)
	isReached := stored.Number(plan) >= number
	hasJustFailed := stored.HasFailed(plan) && !d.Common.Stage.Failed
	if exists && (isReached || hasJustFailed) {
		return nil // another door was faster, and the loop is about to apply its write
	}
	stage, ok := objects.NewStage(d.Common, plan, number, stored)
	if !ok {
		return fmt.Errorf("this host has not received the latest version of the %s yet", objects.WorkloadRef(name).Kind)
	}
	w := stage.Write(name)
	w.Author = author
	if err := m.Commit([]cluster.Write{w}); err != nil {
		return err
	}
	text := m.progress.CourseOf(d).Entered(number)
	ref := objects.WorkloadRef(name)
	m.Log.Info(text, strings.ToLower(ref.Kind), types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}, "by", author)
	return nil
}

// A door of a release below fleet level 7 writes the last stage when the only hosts that are left to update are unreachable. That ends a
// hold without a promotion. A newer host that receives such a stage does not act on it, and a newer door restores the stage before it.

// restoreAfter is how long a door waits for statuses that show that the waves have ended regularly.
const restoreAfter = 2 * time.Second

// reviewStage returns until when the DaemonSet is not planned because its stage is in doubt. A door restores the earlier stage then. A plain
// host waits for a door to do that, and otherwise has to accept the stage.
func (m *Manager) reviewStage(name types.NamespacedName, d *specs.Entry, now time.Time) (until time.Time) {
	c := &d.Stage
	if d.Object == nil {
		return until
	}
	m.progress.RefreshView(name, d)
	if c.JumpedAt.IsZero() {
		return until
	}
	stored, _ := m.Store.Get(objects.StageKey(name))
	if !m.isStageInDoubt(d, stored, now) {
		c.JumpedAt = time.Time{}
		return until
	}
	restoreAt := c.JumpedAt.Add(restoreAfter)
	if now.Before(restoreAt) {
		return restoreAt
	}
	if m.isActiveDoor() {
		m.restoreStage(name, d, stored)
	}
	return now.Add(core.Tick)
}

// isStageInDoubt reports whether this host must not act on the stored stage, to which the update has jumped.
func (m *Manager) isStageInDoubt(d *specs.Entry, stored cluster.Object, now time.Time) bool {
	// Only a door of an older release ends the waves too early.
	writer, known := m.hosts.Nodes[stored.Origin]
	if known && !fleetlevel.HostBelow7(writer.Report.Level) {
		return false
	}
	// The jump does no harm unless it has ended a hold or a soak time.
	if !m.skipsGate(d) {
		return false
	}
	// Only a door can restore the earlier stage, and other hosts do not wait for that forever.
	return now.Before(d.Stage.JumpedAt.Add(progress.LateAfter)) || m.isActiveDoor()
}

// skipsGate reports whether the jump has passed a wave with a hold or a soak time, after which some hosts still run an older revision and
// none runs the new one.
func (m *Manager) skipsGate(d *specs.Entry) bool {
	if _, ran := daemonset.Earlier(d.Object, d.Revisions); ran {
		return false
	}
	statuses := m.progress.StatusesOf(d)
	waves := make([]uint, len(statuses))
	for i := range statuses {
		waves[i] = m.progress.WaveOf(d, statuses[i].Node)
	}
	for gate := d.Stage.Before/2 + 1; gate < uint(len(d.Waves)); gate++ {
		w := d.Waves[gate-1]
		if !w.Hold && w.Soak == 0 {
			continue
		}
		// A wave without hosts holds nothing back, unless it is the first wave.
		if gate > 1 && !slices.Contains(waves, gate) {
			continue
		}
		var anyOld, anyUpdated bool
		for i, s := range statuses {
			hasPod := s.Placed && s.HasPod
			if waves[i] <= gate || !hasPod {
				continue
			}
			if s.Updated && s.Generation == d.Object.Generation {
				anyUpdated = true
			} else {
				anyOld = true
			}
		}
		if anyOld && !anyUpdated {
			return true
		}
	}
	return false
}

func (m *Manager) restoreStage(name types.NamespacedName, d *specs.Entry, stored cluster.Object) {
	c := &d.Stage
	stage, ok := objects.NewStage(d.Common, c.Plan, c.Before, objects.Stage(stored.Version))
	if !ok {
		return // the stage belongs to a later version of the DaemonSet, which is about to arrive
	}
	text := fmt.Sprintf("%s runs an older release of picketd and ended all waves while other hosts were unreachable. The update continues at wave "+
		"%d. Upgrade picketd on that host", stored.Origin, c.Before/2+1)
	if err := m.Commit([]cluster.Write{stage.Write(name)}); err != nil {
		m.ReportFailure(reasons.WaveNotRestored, fmt.Errorf("the update of DaemonSet %s is stalled: cannot restore its wave: %w", name, err))
		return
	}
	m.Log.Warn(text, "daemonset", name)
	m.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.Object), corev1.EventTypeWarning, reasons.WaveRestored, text)
}
