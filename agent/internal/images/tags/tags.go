// Package tags resolves the image tags of a revision to digests, so that all hosts run the same image.
package tags

import (
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/progress"
	"github.com/picketd/picket/agent/internal/store/registry"
)

// Manager looks up tags and stores the results. Its methods run in the agent's loop; any goroutine may use Digests.
type Manager struct {
	*core.Env
	specs     *specs.Manager
	hosts     *hosts.Manager
	localPods *localpods.Manager
	progress  *progress.Manager
	registry  *registry.Manager

	Digests *digestCache
}

// New returns a Manager.
func New(
	env *core.Env, specs *specs.Manager, hosts *hosts.Manager, localPods *localpods.Manager, progress *progress.Manager,
	registry *registry.Manager,
) *Manager {
	m := &Manager{Env: env, specs: specs, hosts: hosts, localPods: localPods, progress: progress, registry: registry}
	m.Digests = newDigestCache(m)
	return m
}
