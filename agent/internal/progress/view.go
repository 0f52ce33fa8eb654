package progress

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// ExclusionOf returns a host's exclusion from the DaemonSet's current version, or false if there is none.
func (m *Manager) ExclusionOf(name types.NamespacedName, node string, c daemonset.Common) (objects.Exclusion, bool) {
	o, ok := m.Store.Get(objects.ExclusionKey(name, node))
	return objects.Exclusion(o.Version), ok && objects.Exclusion(o.Version).IsFrom(c) && len(o.Body) == 0
}

// ApplyExclusion records that an exclusion of a host from an update is stored.
func (m *Manager) ApplyExclusion(name types.NamespacedName, node string) {
	if m.Excluded[name] == nil {
		m.Excluded[name] = map[string]bool{}
	}
	m.Excluded[name][node] = true
	if d, ok := m.specs.Entries[name]; ok {
		d.InvalidateView()
	}
}

// RefreshView recomputes the view that all hosts must agree on, if it is stale.
func (m *Manager) RefreshView(name types.NamespacedName, d *specs.Entry) {
	if !d.ViewStale {
		return
	}
	d.Common, d.Config = m.CommonOf(name, d)
	waves := len(d.Waves)
	d.Waves = daemonset.WavesOf(d.Object)
	d.Common.Stage = m.stageOf(name, d)
	plan := d.PlanOf()
	if len(d.Waves) != waves || (waves > 0 && plan != d.Stage.Plan) {
		d.Peers.Clear() // the cache has the wave of each host
	}
	d.Stage.Plan = plan
	d.Digest, d.ViewStale = d.Common.Digest(), false
}

// ConfigChanged publishes that no host has observed a changed Secret or ConfigMap yet, if the change restarts the DaemonSet's pods. The
// writer must not read the status of the previous rollout as the result of its change.
func (m *Manager) ConfigChanged(name types.NamespacedName, d *specs.Entry) {
	if d.Object == nil || d.Job != nil || !daemonset.RestartsOnConfig(d.Object) {
		return
	}
	if now, _ := m.CommonOf(name, d); now.Changes != d.Common.Changes && (!d.Tally.ConfigUnobserved || !d.ClassesStale) {
		d.Tally.ConfigUnobserved, d.ClassesStale = true, true
		m.specs.PublishDaemonSet(d)
	}
}

// CommonOf returns the part of a DaemonSet's view that is equal on all hosts with the same objects, and a hash of the ConfigMaps and
// Secrets that its template refers to.
func (m *Manager) CommonOf(name types.NamespacedName, d *specs.Entry) (c daemonset.Common, config string) {
	o, _ := m.Store.Get(objects.WorkloadKey(name))
	c = daemonset.Common{Generation: o.Version.Generation, Hash: o.Version.Hash, Roster: m.hosts.Roster, Names: m.hosts.RosterNames, Exclusions: map[string]daemonset.Exclusion{}, Level: m.Fleet.Level()}
	config = m.specs.ConfigHash(d.ConfigRefs(), configs.Current(d.Revisions))
	if daemonset.RestartsOnConfig(d.Object) {
		c.Configs, c.Changes = m.specs.ConfigVersions(d.ConfigRefs())
	}
	for node := range m.Excluded[name] {
		if _, listed := c.Roster[node]; !listed && m.isObsolete(objects.ExclusionKey(name, node)) {
			continue // the host is forgotten, and the store will delete its exclusion soon
		}
		if e, ok := m.ExclusionOf(name, node, c); ok && m.Store.Believed(objects.ExclusionKey(name, node)) {
			c.Exclusions[node] = daemonset.Exclusion{Entry: e.Entry(), Lifted: e.Lifted()}
		}
	}
	return c, config
}

func (m *Manager) isObsolete(key string) bool {
	o, ok := m.Store.Get(key)
	return ok && m.Fleet.IsObsolete(o)
}
