// Package registry writes, deletes, backs up and restores the objects of users.
package registry

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/host/secrets"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/progress"
	"github.com/picketd/picket/internal/manifest"
)

// Manager prepares writes, and owns the objects that are terminating. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	specs     *specs.Manager
	hosts     *hosts.Manager
	localPods *localpods.Manager
	progress  *progress.Manager
	secrets   *secrets.Manager

	terminating       map[manifest.Ref]bool // deleted objects that users see until their pods are gone
	DeletedNamespaces map[string]time.Time  // deleted namespaces that still had objects then, see agent.Loop.deleteEmptiedNamespaces

	nextConfigCheck   time.Time            // see ConfigsTask; zero is never
	nextDefaultsCheck time.Time            // see DefaultsTask; zero is never
	corrected         map[string]time.Time // the states of DaemonSets that ConfigsTask has corrected
	digests           configs.Digests
	replaced          map[manifest.Ref]deletion          // see noteDeletion
	updateEnds        map[types.NamespacedName]updateEnd // see isWatchOver
	moved             MovedTags                          // see WithMovedTags
}

// New returns a Manager.
func New(
	env *core.Env, specs *specs.Manager, hosts *hosts.Manager, localPods *localpods.Manager, progress *progress.Manager,
	secrets *secrets.Manager,
) *Manager {
	m := &Manager{Env: env, specs: specs, hosts: hosts, localPods: localPods, progress: progress, secrets: secrets, corrected: map[string]time.Time{}}
	m.terminating, m.DeletedNamespaces = map[manifest.Ref]bool{}, map[string]time.Time{}
	m.digests, m.replaced = configs.Digests{}, map[manifest.Ref]deletion{}
	m.updateEnds = map[types.NamespacedName]updateEnd{}
	return m
}
