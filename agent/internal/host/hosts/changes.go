package hosts

import (
	"fmt"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// pendingChange is a change of another host that is not published yet. After a start or a network failure, many hosts change at once, and
// the loop must handle requests in between.
type pendingChange struct {
	Moved, Reported bool   // its membership has changed; its Report has changed
	Was             Member // its membership as last published, if Moved
}

// PendingChangeOf returns the unpublished change of a host, and creates it if there is none.
func (m *Manager) PendingChangeOf(host string) *pendingChange {
	change, ok := m.PendingChanges[host]
	if !ok {
		change = &pendingChange{}
		m.PendingChanges[host] = change
	}
	return change
}

// PublishChanges publishes the pending changes, for at most half of a round: the DaemonSets get the other half.
func (m *Manager) PublishChanges() {
	if len(m.PendingChanges) == 0 {
		return
	}
	began := m.Now()
	for name, change := range m.PendingChanges {
		delete(m.PendingChanges, name)
		n := m.NodeEntry(name)
		if change.Reported {
			m.readReport(n)
		}
		if change.Moved {
			m.memberChanged(n, change.Was, m.Members[name])
		} else {
			m.listener.HostChanged(n, false) // its pods depend on its IP and its Report
		}
		if len(m.PendingChanges) > 0 && m.Now().Sub(began) > core.MaxRound/2 {
			return
		}
	}
	m.listener.HostsPublished()
}

// LatestEntry is NodeEntry with the host's latest Report, even if that is not published yet.
func (m *Manager) LatestEntry(name string) *nodes.Node {
	n := m.NodeEntry(name)
	if change := m.PendingChanges[name]; change != nil && change.Reported {
		m.readReport(n)
	}
	return n
}

// readReport reads a host's stored Report. If that is unreadable, the previous Report stays.
func (m *Manager) readReport(n *nodes.Node) {
	report, err := nodes.StoredReport(m.Store, n.Name)
	if err != nil {
		m.Warn(reasons.UnreadableObject, fmt.Errorf("cannot read the host report of %s: %w", n.Name, err))
		return
	}
	n.Report = report.Brief()
}

// HasUnpublished reports whether PublishChanges has left changes for the next round.
func (m *Manager) HasUnpublished() bool { return len(m.PendingChanges) > 0 }
