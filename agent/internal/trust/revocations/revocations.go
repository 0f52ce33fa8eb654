// Package revocations revokes the certificates of users.
package revocations

import (
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
)

// Manager writes revocations. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
}

// New returns a Manager.
func New(env *core.Env) *Manager {
	return &Manager{Env: env}
}

// RevokeUser applies a revocation, even if it cannot be saved. It returns the revocation in effect, which may be an existing, later
// revocation.
func (m *Manager) RevokeUser(r pki.Revocation) (pki.Revocation, error) {
	if err := m.checkRevocable(r); err != nil {
		return r, err
	}
	r.Time = m.Now().UTC().Truncate(time.Second)
	w, err := objects.NewRevocation(r)
	if err != nil {
		return r, err
	}
	if old, ok := m.Store.Get(w.Key); ok && old.Version.Compare(*w.Version) >= 0 {
		return objects.ReadRevocation(old) // from the same second, or from a door whose clock was ahead; it covers r
	}
	if err := m.Commit([]cluster.Write{w}); err != nil {
		return r, core.AsStatus(err)
	}
	return r, nil
}

func (m *Manager) checkRevocable(r pki.Revocation) error {
	if err := m.CheckWritable(core.AnyKey); err != nil {
		return apierrors.NewForbidden(nodes.Resource, "", err)
	}
	_, host := m.Fleet.Roster.Standing(r.User)
	if r.Serial != "" {
		r.User = m.Fleet.Roster.HostOf(r.Serial)
		host = r.User != ""
	}
	if host {
		return apierrors.NewBadRequest(fmt.Sprintf("%s is a host, not a user. To revoke its certificate, run: picket delete node %[1]s", r.User))
	}
	return nil
}
