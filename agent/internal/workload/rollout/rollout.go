// Package rollout asks the planner (package daemonset) what to do for each DaemonSet, and executes its decisions.
package rollout

import (
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/host/secrets"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/agent/internal/progress"
	"github.com/picketd/picket/agent/internal/store/conflicts"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/agent/internal/workload/comparison"
	"github.com/picketd/picket/agent/internal/workload/promql"
)

// Manager plans the DaemonSets that are due. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	specs     *specs.Manager
	hosts     *hosts.Manager
	localPods *localpods.Manager
	progress  *progress.Manager
	secrets   *secrets.Manager
	registry  *registry.Manager
	conflicts *conflicts.Manager
	tags      *tags.Manager

	Comparison   *comparison.Manager
	Prometheus   promql.Client            // for the checks of waves
	ObservePlan  func(took time.Duration) // called after each plan of a DaemonSet, for metrics
	initialEntry uint64                   // this host's entry in the roster when the agent started; 0 is none
	bumps        uint64                   // how often rolling updates have bumped that entry since then
	otherBumps   uint64                   // by how much it has risen for other reasons, if initialEntry is 0
	LastBump     time.Time                // when a rolling update last bumped that entry
}

// New returns a Manager.
func New(
	env *core.Env, specs *specs.Manager, hosts *hosts.Manager, localPods *localpods.Manager, progress *progress.Manager,
	secrets *secrets.Manager, registry *registry.Manager, conflicts *conflicts.Manager, tags *tags.Manager,
) *Manager {
	m := &Manager{
		Env: env, specs: specs, hosts: hosts, localPods: localPods, progress: progress, secrets: secrets, registry: registry,
		conflicts: conflicts, tags: tags, ObservePlan: func(time.Duration) {}, Comparison: comparison.New(env, specs, localPods, progress),
	}
	if s, ok := m.Fleet.Roster.Standing(m.Node.Name); ok {
		m.initialEntry = s.Entry
	}
	return m
}

// isActiveDoor reports whether this host may write the fleet's objects: it is a door, is still in the fleet, and can read its objects.
func (m *Manager) isActiveDoor() bool { return m.CheckWritable(core.AnyKey) == nil }

// RecordLoadedVersions records the version of each DaemonSet that the agent has found in the store at startup.
func (m *Manager) RecordLoadedVersions() {
	for name, d := range m.specs.Entries {
		if d.Object != nil {
			common, _ := m.progress.CommonOf(name, d)
			d.LoadedVersion = common.Version()
		}
	}
}
