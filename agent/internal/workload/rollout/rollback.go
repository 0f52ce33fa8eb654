package rollout

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file lets a door roll back a failed revision. return.go can revert that rollback.

// rollBack writes an earlier revision as a new version, if this host is a door. Doors that do this at the same time write the same
// version.
func (m *Manager) rollBack(name types.NamespacedName, d *specs.Entry) {
	if !m.isActiveDoor() {
		return
	}
	if !m.Fleet.CatchUp.Has(cluster.InitialSync) {
		d.WakeUpBy(m.Now().Add(core.Tick))
		return
	}
	statuses := m.progress.StatusesOf(d)
	title, history := d.CurrentTitle(), d.Revisions
	update, err := m.registry.RollBack(d)
	if whyNot, ok := errors.AsType[revision.Refusal](err); ok {
		text := fmt.Sprintf("revision %s failed, and automatic rollback is not possible: %s", title, whyNot)
		if d.NoRollback != text { // every plan gets here, so each reason is reported once
			d.NoRollback = text
			m.Log.Warn(text, "daemonset", name)
			m.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.Object), corev1.EventTypeWarning, reasons.RollbackFailed, text)
		}
		return
	}
	if errors.Is(err, cluster.ErrUnseen) {
		d.MarkDirty() // the loop is about to read another host's change of it
		return
	}
	if err != nil {
		m.ReportFailure(reasons.RollbackFailed, fmt.Errorf("cannot roll back DaemonSet %s: %w", name, err))
		d.WakeUpBy(m.Now().Add(core.Tick))
		return
	}

	// The event includes the cause, because the rollback removes the pod that shows it.
	text := fmt.Sprintf("revision %s failed and was rolled back to revision %s", title, revisionmeta.Title(history, update.Restores))
	stuck := slices.IndexFunc(statuses, func(s daemonset.Status) bool { return s.Placed && s.Stuck })
	if stuck >= 0 {
		text += fmt.Sprintf("; on %s: %s", statuses[stuck].Node, statuses[stuck].Explain(name.Name))
	}
	m.Log.Warn(text, "daemonset", name)
	m.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", d.Object), corev1.EventTypeWarning, reasons.RolledBack, text)
}
