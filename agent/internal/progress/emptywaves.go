package progress

import (
	"slices"

	"github.com/picketd/picket/agent/internal/host/specs"
)

// emptyWaves implements daemonset.WaveProgress.Empty. It is nil unless an update of a DaemonSet is in its waves.
func (m *Manager) emptyWaves(d *specs.Entry) []bool {
	stage := d.Common.Stage
	hasWaves := d.Job == nil && len(d.Waves) > 0
	hasBegun := stage.Number > 0 || d.IsPending()
	isInWaves := hasWaves && hasBegun && !stage.IsLast()
	if !isInWaves {
		return nil
	}

	empty := slices.Repeat([]bool{true}, len(d.Waves))
	for _, name := range m.hosts.MemberNames() {
		if !m.mayBePlaced(d, name) {
			continue
		}
		if wave := m.WaveOf(d, name); wave > 0 {
			empty[wave-1] = false
		}
		if !slices.Contains(empty, true) {
			break // in a large fleet, after a few hosts
		}
	}
	return empty
}

func (m *Manager) mayBePlaced(d *specs.Entry, name string) bool {
	if name == m.Node.Name {
		return d.OwnStatus.Placed
	}
	status, hasReported := m.ReportedStatus(d, name)
	return status.Placed || !hasReported
}
