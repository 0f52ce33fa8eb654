package rollout

import (
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/progress"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// excludeHosts lets a DaemonSet's update continue without the given hosts, if this host is a door and has caught up.
func (m *Manager) excludeHosts(name types.NamespacedName, d *specs.Entry, hosts map[string]uint64) {
	if len(hosts) == 0 || !m.isActiveDoor() {
		return
	}
	if !m.Fleet.CatchUp.Has(cluster.InitialSync) {
		d.WakeUpBy(m.Now().Add(core.Tick))
		return
	}
	var writes []cluster.Write
	for node, entry := range hosts {
		// If the version is older than this agent's start, the host's last status may be lost, and the host may have been in its turn.
		_, hasReported := m.progress.ReportedStatus(d, node)
		if !hasReported && d.Common.Version() == d.LoadedVersion {
			continue
		}
		// A host that this agent has never seen alive may only be slow to connect.
		lateAt := m.hosts.Members[node].Since.Add(progress.LateAfter)
		if !m.hosts.EverAlive[node] && m.Now().Before(lateAt) {
			d.WakeUpBy(lateAt)
			continue
		}
		// An exclusion of this entry may be stored already, by a host that was deleted. The next even attempt supersedes it; an odd attempt
		// would lift it.
		attempt := uint32(0)
		if e, ok := m.progress.ExclusionOf(name, node, d.Common); ok && e.Entry() == entry {
			attempt = (e.Attempt() | 1) + 1
		}
		writes = append(writes, objects.NewExclusion(d.Common, entry, attempt).Write(name, node))
		state := "unreachable"
		if m.progress.IsUnresponsive(d, node) {
			state = "unresponsive"
		}
		m.Warn(reasons.Excluded, fmt.Errorf("%s is %s, so the update of DaemonSet %s continues without it; the host is updated when it returns", node, state, name))
	}
	if err := m.Commit(writes); err != nil {
		m.ReportFailure(reasons.NotExcluded, fmt.Errorf("the update of DaemonSet %s is waiting, because unreachable hosts cannot be skipped: %w", name, err))
		d.WakeUpBy(m.Now().Add(core.Tick))
	}
}

// liftAfter is how long the update waits for a returning excluded host to bump its roster entry. Then a door lifts the exclusion, and the
// host counts with its old entry.
const liftAfter = 5 * time.Second

// liftExclusions makes excluded hosts count again for a DaemonSet's current version, if this host is a door. These hosts are reachable, or
// had acknowledged the version. They may be unable to bump their entries; once they count, the update stays within its budget.
func (m *Manager) liftExclusions(name types.NamespacedName, d *specs.Entry, hosts []string, now time.Time) {
	if len(hosts) == 0 {
		d.ReturnedSince = time.Time{}
		return
	}
	if d.ReturnedSince.IsZero() {
		d.ReturnedSince = now
	}
	liftAt := d.ReturnedSince.Add(liftAfter)
	if now.Before(liftAt) {
		d.WakeUpBy(liftAt)
		return
	}
	d.WakeUpBy(now.Add(core.Tick))
	if !m.isActiveDoor() {
		return
	}
	var writes []cluster.Write
	for _, node := range hosts {
		if e, ok := m.progress.ExclusionOf(name, node, d.Common); ok && !e.Lifted() {
			writes = append(writes, objects.NewExclusion(d.Common, e.Entry(), e.Attempt()+1).Write(name, node))
			m.Warn(reasons.NotExcluded, fmt.Errorf("%s is reachable again or had already received the new version, so the update of DaemonSet %s no longer skips it", node, name))
		}
	}
	if err := m.Commit(writes); err != nil {
		m.ReportFailure(reasons.NotExcluded, fmt.Errorf("the update of DaemonSet %s is waiting, because hosts that have returned cannot be included again: %w", name, err))
	}
}
