package progress

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// numberOf returns a host's number, which it keeps until it is forgotten.
func (m *Manager) numberOf(node string) int {
	n, ok := m.hostNumbers[node]
	if ok {
		return n
	}
	if last := len(m.freeNumbers) - 1; last >= 0 {
		n, m.freeNumbers = m.freeNumbers[last], m.freeNumbers[:last]
	} else {
		n, m.hostNames = len(m.hostNames), append(m.hostNames, "")
	}
	m.hostNumbers[node], m.hostNames[n] = n, node
	return n
}

// forgetHost drops the exclusions of a host that is not in the roster, and frees its number.
func (m *Manager) forgetHost(node string) {
	for name, excluded := range m.Excluded {
		if _, stored := m.Store.Get(objects.ExclusionKey(name, node)); !stored {
			delete(excluded, node)
		}
	}
	n, ok := m.hostNumbers[node]
	if !ok {
		return
	}
	for _, d := range m.specs.Entries {
		if d.Classes.Set(n, daemonset.ClassNone, time.Time{}) != daemonset.ClassNone {
			d.StatusStale = true
		}
	}
	delete(m.hostNumbers, node)
	m.hostNames[n], m.freeNumbers = "", append(m.freeNumbers, n)
}

// ReportedStatus returns the last status of another host for a DaemonSet, or false if there is no readable status.
func (m *Manager) ReportedStatus(d *specs.Entry, node string) (daemonset.Status, bool) {
	st, ok := m.Fleet.Statuses.Get(node, d.StatusUnit)
	if !ok {
		return daemonset.Status{}, false
	}
	s, err := daemonset.DecodeStatus(st.Body)
	s.Node = node
	return s, err == nil
}

// classOf returns the class of another host's status, and since when it holds. s and reported are the results of ReportedStatus. For a
// deleted DaemonSet, only hosts that still report it have a class: ClassTroubled if they are reachable, otherwise ClassAway.
func (m *Manager) classOf(d *specs.Entry, node string, s daemonset.Status, reported bool) (class daemonset.Class, since time.Time) {
	member := m.hosts.Members[node]
	switch {
	case d.Object == nil && !reported:
		return daemonset.ClassNone, since
	case d.Object == nil && member.Alive:
		return daemonset.ClassTroubled, since
	case d.Object == nil:
		return daemonset.ClassAway, since
	case !member.Listed, member.State != cluster.RosterMember:
		return daemonset.ClassNone, since
	case d.Job != nil:
		return d.Job.ClassOf(s), s.Since
	}
	s = m.withLiveness(d, s, node)
	s.Unheard = !reported || s.Generation < d.Object.Generation
	class = s.Class(d.Object, specs.CurrentRevision(d.Revisions))
	if d.LacksConfig(&s) {
		class = max(class, daemonset.ClassTroubled)
	}
	return class, s.Since
}

// classifyHost updates the class of another host after the host has changed.
func (m *Manager) classifyHost(d *specs.Entry, node string) {
	if !d.ClassesStale {
		s, reported := m.ReportedStatus(d, node)
		m.classifyAs(d, node, s, reported)
	}
}

// classifyAs updates the class of another host. s and reported are the results of ReportedStatus. A relevant change schedules an update of
// the DaemonSet's status, or a plan.
func (m *Manager) classifyAs(d *specs.Entry, node string, s daemonset.Status, reported bool) {
	if d.ClassesStale || node == m.Node.Name {
		return
	}
	now, since := m.classOf(d, node, s, reported)
	before := d.Classes.Set(m.numberOf(node), now, since)
	if before != now || now >= daemonset.ClassTroubled {
		d.StatusStale = true
	}
	if daemonset.Concerns(d.IsSettled(), before, now) {
		d.PlanSoon(m.Now())
	}
}

// RefreshClasses recomputes all classes if the DaemonSet itself has changed.
func (m *Manager) RefreshClasses(d *specs.Entry) {
	if !d.ClassesStale {
		return
	}
	if d.Tally.ConfigUnobserved && d.Object != nil { // Entry.LacksConfig reads the view
		m.RefreshView(types.NamespacedName{Namespace: d.Object.Namespace, Name: d.Object.Name}, d)
	}
	d.Classes, d.Peers, d.ClassesStale, d.StatusStale = specs.Classes{}, specs.PeerCache{}, false, true
	for node := range m.hosts.Nodes {
		if node != m.Node.Name {
			s, reported := m.ReportedStatus(d, node)
			class, since := m.classOf(d, node, s, reported)
			d.Classes.Set(m.numberOf(node), class, since)
		}
	}
}

// RunsElsewhere reports whether another reachable host has a pod of the DaemonSet. In the worst case it reads the statuses of all hosts.
func (m *Manager) RunsElsewhere(d *specs.Entry) bool {
	return slices.ContainsFunc(m.hosts.RosterNames, func(node string) bool {
		s, _ := m.ReportedStatus(d, node)
		return s.HasPod && node != m.Node.Name && m.hosts.Members[node].Alive
	})
}

// ReportedElsewhere reports whether another host still reports a deleted DaemonSet.
func (m *Manager) ReportedElsewhere(d *specs.Entry) bool {
	m.RefreshClasses(d)
	return d.Classes.Count[daemonset.ClassTroubled]+d.Classes.Count[daemonset.ClassAway] > 0
}

// ReclassifyHost updates all DaemonSets when another host becomes unreachable or returns. An update may now continue without the host, or
// must wait for it again.
func (m *Manager) ReclassifyHost(node string) {
	for _, d := range m.specs.Entries {
		m.classifyHost(d, node)
		if d.IsPending() {
			d.PlanSoon(m.Now())
		}
	}
}
