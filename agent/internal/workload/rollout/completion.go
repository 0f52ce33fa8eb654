package rollout

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

// completionDelay keeps the write of a Completion from delaying the next command of a user who has waited for the update.
const completionDelay = 2 * time.Second

// storeCompletion stores that the current revision has run on all hosts, if it has and this host is a door.
func (m *Manager) storeCompletion(name types.NamespacedName, d *specs.Entry, now time.Time) {
	completion, isUnstored := d.UnstoredCompletion()
	if !isUnstored || !m.isActiveDoor() || !fleetlevel.Level13.EnabledAt(m.Fleet.Level()) {
		d.CompletionDue = time.Time{}
		return
	}
	if d.CompletionDue.IsZero() {
		d.CompletionDue = now.Add(completionDelay + m.hosts.Doors.Delay(m.Node.Name, m.specs.OriginOf(d)))
	}
	if now.Before(d.CompletionDue) {
		d.WakeUpBy(d.CompletionDue)
		return
	}
	if !m.Fleet.CatchUp.Has(cluster.InitialSync) {
		d.WakeUpBy(now.Add(core.Tick))
		return
	}

	stored, _ := m.Store.Get(objects.CompletionKey(name))
	w, err := completion.Write(name, uint64(d.Object.Generation), stored.Version)
	if err == nil {
		err = m.Commit([]cluster.Write{w})
	}
	if err != nil {
		m.Log.Warn("cannot store that an update is complete", "daemonset", name, "error", err)
		d.WakeUpBy(now.Add(time.Minute))
	}
}
