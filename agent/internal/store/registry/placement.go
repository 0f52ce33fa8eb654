package registry

import (
	"fmt"
	"maps"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/protect"
	"github.com/picketd/picket/internal/revisionmeta"
)

// This file decides what hosts cannot tell about the placement of a protected update: whether the DaemonSet is new, and whether most of
// its pods would be removed.

// replacedWithin is how long after its deletion a DaemonSet does not count as new.
const replacedWithin = 15 * time.Second

// hasPassedWaves reports whether the last wave of a stored DaemonSet's current revision has begun.
func (m *Manager) hasPassedWaves(d *specs.Entry) bool {
	if d == nil {
		return false
	}
	m.progress.RefreshView(nameOf(d.Object), d)
	return d.Common.Stage.Number+1 >= 2*d.Common.Stage.Waves
}

// noteDeletion remembers a DaemonSet that has passed its waves. `replace --force` deletes it, and creates it again.
func (m *Manager) noteDeletion(ds *appsv1.DaemonSet) {
	maps.DeleteFunc(m.replaced, func(_ manifest.Ref, at time.Time) bool { return m.Now().Sub(at) > replacedWithin })
	if !protect.IsNew(ds.Annotations) || m.hasPassedWaves(m.entryOf(ds)) {
		m.replaced[manifest.RefOf(ds)] = m.Now()
	}
}

// markPlacement sets the fields New and Removes of a protected DaemonSet's Copy. history includes the revision of the write.
func (m *Manager) markPlacement(next *protect.Copy, ds, was *appsv1.DaemonSet, history []*appsv1.ControllerRevision, begins bool) {
	if was == nil {
		deleted, wasReplaced := m.replaced[manifest.RefOf(ds)]
		next.New = !wasReplaced || m.Now().Sub(deleted) > replacedWithin
		return
	}
	passed := m.hasPassedWaves(m.entryOf(ds))
	if passed {
		next.New, next.Removes = false, ""
	}
	if !begins {
		return
	}
	before := *was
	if good := revisionmeta.UndoTarget(ds, history); good != nil && !passed && !next.New {
		if template, err := daemonset.Template(good); err == nil { // otherwise no pod has that revision
			before.Spec.Template = *template
		}
	}
	next.Removes = ""
	if !revisionmeta.WasAvailable(history[len(history)-1]) {
		next.Removes = m.describeRemoval(&before, ds)
	}
}

// describeRemoval returns a text such as "3 of 4" if a placement removes more than half of the pods; otherwise "".
func (m *Manager) describeRemoval(before, after *appsv1.DaemonSet) string {
	if samePlacement(&before.Spec.Template.Spec, &after.Spec.Template.Spec) {
		return ""
	}
	placed, removed := 0, 0
	for _, name := range m.hosts.MemberNames() {
		if node := m.cachedNode(name); node != nil && daemonset.Place(before, node).ShouldContinue {
			placed++
			if !daemonset.Place(after, node).ShouldContinue {
				removed++
			}
		}
	}
	if 2*removed <= placed {
		return ""
	}
	return fmt.Sprintf("%d of %d", removed, placed)
}
