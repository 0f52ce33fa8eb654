package hosts

import (
	"fmt"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// ForgetObsolete deletes the obsolete objects from the store, and then the entries of hosts that are in neither the roster nor the store.
func (m *Manager) ForgetObsolete() {
	if err := m.Store.Forget(); err != nil {
		m.ReportFailure(reasons.NotForgotten, fmt.Errorf("cannot delete obsolete objects, such as exclusions of finished updates: %w", err))
	}
	for name, n := range m.Nodes {
		if n.Written != nil && !m.isStored(objects.Key(manifest.Ref{Kind: manifest.KindNode, Name: name})) {
			n.Written = nil
			m.PublishNode(n)
		}
		if n.Range != nil && !m.isStored(nodes.RangeKey(name)) {
			n.Range = nil
			m.PublishNode(n)
		}
		_, member := m.Members[name]
		_, listed := m.Roster[name]
		if member || listed || n == m.Node || n.Written != nil || n.Range != nil || m.PendingChanges[name] != nil || m.isStored(nodes.Key(name)) {
			continue
		}
		if _, joined := m.Fleet.Roster.Standing(name); !joined { // it may have joined since the roster was read
			delete(m.Nodes, name)
			delete(m.EverAlive, name)
			m.Fleet.Statuses.Forget(name)
			m.OnForget(name)
		}
	}
}

func (m *Manager) isStored(key string) bool {
	_, ok := m.Store.Get(key)
	return ok
}
