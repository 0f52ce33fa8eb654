// Package archive records which fleet the state file belongs to, and recovers objects from state files that were archived.
package archive

import (
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/secrets"
	"github.com/picketd/picket/internal/pki"
)

// Manager owns the archived states. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	hosts   *hosts.Manager
	secrets *secrets.Manager

	Owner            Owner         // the fleet and the authorities that the state file belongs to
	savedOwner       Owner         // Owner, as it is on disk
	ownerIdentity    *pki.Identity // the identity that Owner was last compared with
	OldStates        []*archivedState
	oldStatesOf      *pki.Identity // the identity that OldStates were read with
	nextArchiveCheck time.Time     // when to check OldStates again
}

// New returns a Manager.
func New(env *core.Env, hosts *hosts.Manager, secrets *secrets.Manager) (m *Manager, err error) {
	m = &Manager{Env: env, hosts: hosts, secrets: secrets}
	m.Owner, err = ReadOwner(m.Fleet.DB)
	m.savedOwner, m.ownerIdentity, m.nextArchiveCheck = m.Owner, m.Fleet.Identity(), m.Now()
	return m, err
}
