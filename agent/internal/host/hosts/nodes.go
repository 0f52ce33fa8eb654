package hosts

import (
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/overrides"
)

// NodeEntry returns the entry for a host, and creates it if there is none.
func (m *Manager) NodeEntry(name string) *nodes.Node {
	n, ok := m.Nodes[name]
	if !ok {
		n = &nodes.Node{Name: name, Guarded: m.Fleet.GuardsLabels()}
		m.Nodes[name] = n
	}
	return n
}

// PublishNode puts the current Node into the cache. If this host's labels or taints have changed, every DaemonSet is planned again.
func (m *Manager) PublishNode(n *nodes.Node) {
	for _, d := range m.specs.Entries {
		d.Peers.Invalidate(n.Name)
	}
	if n.Written != nil && nodes.IsOfEarlierHost(n.Written, m.Fleet.Roster.Certificate) {
		n.Written = nil // the store forgets it later
	}
	if !m.InFleet(n.Name) {
		m.Reboots.Set(n.Name, fleetinfo.Reboot{})
		m.Cache.Delete(nodes.Resource, "", n.Name)
		return
	}
	if m.Reboots.Set(n.Name, n.Rebooting) {
		for _, d := range m.specs.Entries {
			d.StatusStale = true // the host's pod counts differently
		}
	}
	n.Health, n.Conflict, n.Ephemeral = m.healthOf(n), nil, m.Fleet.Roster.IsEphemeral(n.Name)
	if door := m.Fleet.IsDoor(n.Name); door != n.Door {
		n.Door, n.DoorSince = door, m.Now()
	}
	if n.Door != m.Doors.Has(n.Name) { // gossip does not report a change of the trusted authorities
		m.Doors = m.Fleet.Doors()
	}
	if c, twice := m.nameConflicts[n.Name]; twice {
		n.Conflict = &c
	}
	if n != m.Node {
		m.Cache.SetRecipe(nodes.Resource, m.nodeRecipe(n))
		return
	}
	before := n.Current
	n.Current = n.Compose()
	m.Cache.Set(nodes.Resource, n.Current.DeepCopy())
	if !nodes.SameForPlacement(before, n.Current) {
		m.listener.PlacementChanged()
	} else if !maps.Equal(before.Annotations, n.Current.Annotations) {
		for _, d := range m.specs.Entries {
			if d.Object != nil && overrides.Used(d.Object.Spec.Template.Annotations) {
				d.MarkDirty() // its pods may have copied an annotation
			}
		}
	}
}

func (m *Manager) nodeRecipe(n *nodes.Node) *nodes.Recipe {
	o, _ := m.Store.Get(nodes.Key(n.Name))
	return n.Recipe(o.Body)
}

// FullNode returns a host's entry with its complete Report.
func (m *Manager) FullNode(name string) *nodes.Node {
	if name == m.Node.Name {
		return m.Node
	}
	return m.nodeRecipe(m.NodeEntry(name)).Node()
}

// healthOf returns the status that a host reports. It is Unknown if the host is not alive. Status and Report travel separately, and a
// host is not Ready before both have arrived: its Node would lack the host's labels, taints, addresses and release.
func (m *Manager) healthOf(n *nodes.Node) nodes.Health {
	name := n.Name
	if name == m.Node.Name {
		return m.Status
	}
	member := m.Members[name]
	unknown := nodes.Unknown{Since: member.Since}
	if !member.Alive {
		unknown.ShutDownAt = shutdownOf(m.Fleet.Statuses, name)
		reason, message := whyUnreachable(member, unknown.ShutDownAt)
		unknown.Reason, unknown.Message = reason, condition.WithHost(name, message)
		return unknown
	}
	if st, ok := m.Fleet.Statuses.Get(name, nodes.StatusUnit); ok {
		w, err := nodes.DecodeStatus(st.Body)
		if err == nil && (n.Report.IsKnown() || w.StorageError != "" || w.Ready().Status != corev1.ConditionTrue) { // never hide a problem
			return w
		}
	}
	unknown.Reason, unknown.Message = reasons.NodeStatusNeverUpdated, "the host is reachable, but has not reported its status yet"
	return unknown
}

// UnreachableSince returns the message for an unreachable host. The time is unknown if this agent has never reached the host.
func UnreachableSince(m Member) string {
	if m.Since.IsZero() {
		return "unreachable"
	}
	return "unreachable since " + m.Since.UTC().Format(time.RFC3339)
}

// shutdownOf returns when a host announced its shutdown; zero if its last status has no such announcement.
func shutdownOf(statuses *cluster.Statuses, host string) time.Time {
	if st, ok := statuses.Get(host, nodes.StatusUnit); ok {
		if last, err := nodes.DecodeStatus(st.Body); err == nil && last.GoingDown {
			return last.Since
		}
	}
	return time.Time{}
}

// whyUnreachable returns the reason and the message of the Ready condition of a host that is not alive. Only a host that has announced its
// shutdown is known to have stopped its pods.
func whyUnreachable(m Member, shutDownAt time.Time) (reason, message string) {
	if !shutDownAt.IsZero() {
		return reasons.NodeDown, "the host shut down at " + shutDownAt.UTC().Format(time.RFC3339) + " and stopped its pods"
	}
	return reasons.NodeStatusUnknown, UnreachableSince(m) + ": the host, its picketd or the network is down; its pods may still be running"
}
