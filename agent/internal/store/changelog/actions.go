package changelog

import (
	"crypto/rand"
	"encoding/hex"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/stopped"
)

// RecordAction records that a user has stopped, started or restarted a daemon on some hosts. Only a door can call it.
func (m *Manager) RecordAction(name types.NamespacedName, action stopped.Action, hosts []string, user string) error {
	r := m.newRecord(name, cluster.Write{}, user)
	r.Changed = []string{action.Past() + " on " + daemonset.Named(hosts)}

	var id [8]byte          // no other door records the same action
	_, _ = rand.Read(id[:]) // it never fails
	r.ID = hex.EncodeToString(id[:])

	w, err := objects.WriteChange(m.Fleet.LastChange.Load()+1, r)
	if err != nil {
		return err
	}
	return m.Commit([]cluster.Write{w})
}
