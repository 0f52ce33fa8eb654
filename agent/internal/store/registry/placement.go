package registry

import (
	"fmt"
	"maps"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file decides what hosts cannot tell about the placement of a protected update: see protect.Placement.

// replacedWithin is how long after its deletion a DaemonSet does not count as new.
const replacedWithin = 15 * time.Second

// hasPassedWaves reports whether the last wave of a stored DaemonSet's current revision has begun, or it has none to pass.
func (m *Manager) hasPassedWaves(d *specs.Entry) bool {
	if d == nil {
		return false
	}
	m.progress.RefreshView(nameOf(d.Object), d)
	return d.Common.Stage.Waves == 0 || d.Common.Stage.IsLast() || d.History.Update.Kind == revisionmeta.Replace
}

// hasPassed reports whether the current revision has run on all hosts or has passed its canaries, and has not failed since.
func (m *Manager) hasPassed(d *specs.Entry) bool {
	hasPassedCanaries := len(d.Waves) > 0 && m.hasPassedWaves(d)
	return d.Judgment.Current.State != verdict.Halted && (d.HasCompleted() || hasPassedCanaries)
}

// deletion is a DaemonSet that this door has deleted.
type deletion struct {
	revision.Predecessor
	at time.Time
}

// noteDeletion remembers a DaemonSet for a moment. `replace --force` deletes it, and creates it again.
func (m *Manager) noteDeletion(ds *appsv1.DaemonSet) {
	maps.DeleteFunc(m.replaced, func(_ manifest.Ref, known deletion) bool { return m.Now().Sub(known.at) > replacedWithin })
	d := m.entryOf(ds)
	if d == nil {
		return
	}
	hasPassed := m.hasPassed(d) && !revisionmeta.HasFailed(d.Object)
	m.replaced[manifest.RefOf(ds)] = deletion{revision.Predecessor{History: d.History, HasPassed: hasPassed}, m.Now()}
}

// predecessorOf returns revision.Facts.Predecessor.
func (m *Manager) predecessorOf(ref manifest.Ref) *revision.Predecessor {
	known, ok := m.replaced[ref]
	if !ok || m.Now().Sub(known.at) > replacedWithin {
		return nil
	}
	return &known.Predecessor
}

// markPlacement sets the Placement of a stored, protected DaemonSet's Copy. current is the revision of the write.
func (m *Manager) markPlacement(next *protect.Placement, ds, was *appsv1.DaemonSet, current revision.Revision) {
	d := m.entryOf(ds)
	if m.hasPassedWaves(d) {
		*next = protect.Placement{}
	}
	switch {
	case d == nil || samePlacement(&was.Spec.Template.Spec, &ds.Spec.Template.Spec):
	case current.Outcome == revisionmeta.OutcomeAvailable:
		*next = protect.Placement{}
	default:
		next.Changed, next.Removes = true, m.describeRemoval(d, ds, next.New)
	}
}

// describeRemoval returns a text such as "3 of 4" if a new placement removes more than half of the pods; otherwise "". Of a new DaemonSet, only
// the pods count that work: the placement may be the correction of the others.
func (m *Manager) describeRemoval(d *specs.Entry, after *appsv1.DaemonSet, isNew bool) string {
	pods, removed := 0, 0
	for _, s := range m.progress.StatusesOf(d) {
		node := m.cachedNode(s.Node)
		if node == nil || (isNew && (!s.Available || s.Unstable)) {
			continue
		}
		counts := s.Placed && s.HasPod
		if !counts && (s.Generation > 0 || !daemonset.Place(d.Object, node).ShouldRun) { // its status may not have arrived
			continue
		}
		pods++
		if !daemonset.Place(after, node).ShouldContinue {
			removed++
		}
	}
	if 2*removed <= pods {
		return ""
	}
	return fmt.Sprintf("%d of %d", removed, pods)
}
