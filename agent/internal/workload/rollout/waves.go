package rollout

import (
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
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
