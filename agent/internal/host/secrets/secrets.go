// Package secrets decides which ConfigMaps and Secrets this host needs, removes the others from its disk, and encrypts those that stay.
package secrets

import (
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/host/specs"
)

// Manager owns the schedule of removal and encryption. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	specs     *specs.Manager
	hosts     *hosts.Manager
	localPods *localpods.Manager

	missingSince    map[string]time.Time // since when manifest files wait for the contents of objects, see IsContentLost
	needsStale      bool                 // the DaemonSets, pods or labels here have changed, see UpdateNeeds
	nextNeeds       time.Time            // when to call UpdateNeeds after reports of pods; zero is never
	needsPace       core.Pace            // of UpdateNeeds
	nextDrop        time.Time            // when to delete contents that this host no longer needs; zero is never
	needsEncryption bool                 // contents may be readable on the disk, or encrypted with a former key, see encryptContents
	LockedMessage   string               // which contents cannot be decrypted, see checkLocked
	lockedStale     bool                 // other hosts may have sent some of these contents again
}

// New returns a Manager.
func New(env *core.Env, specs *specs.Manager, hosts *hosts.Manager, localPods *localpods.Manager) *Manager {
	return &Manager{Env: env, specs: specs, hosts: hosts, localPods: localPods, missingSince: map[string]time.Time{}, needsEncryption: true}
}
