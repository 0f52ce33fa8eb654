// Package progress collects what other hosts report about each DaemonSet, and computes the DaemonSet's status and the view that all hosts
// must agree on during an update.
package progress

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/others"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// Manager owns the statuses of other hosts. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	specs     *specs.Manager
	hosts     *hosts.Manager
	localPods *localpods.Manager

	// OtherPods publishes the pods of other hosts.
	OtherPods       *others.Pods
	WavePositions   wavePositions                            // for metrics
	hostNumbers     map[string]int                           // of the hosts, see numberOf
	hostNames       []string                                 // of the hosts, by number
	freeNumbers     []int                                    // of forgotten hosts
	aggregatePace   core.Pace                                // limits how often a DaemonSet's status is computed
	aggregateBuffer []daemonset.Status                       // reused for that while an update is pending
	Excluded        map[types.NamespacedName]map[string]bool // hosts with an exclusion, in effect or not, by DaemonSet
}

// New returns a Manager.
func New(env *core.Env, specs *specs.Manager, hosts *hosts.Manager, localPods *localpods.Manager) *Manager {
	m := &Manager{Env: env, specs: specs, hosts: hosts, localPods: localPods}
	m.OtherPods = others.New(m.Cache, m.Fleet.Statuses, m.Log)
	m.hostNumbers, m.Excluded = map[string]int{}, map[types.NamespacedName]map[string]bool{}
	hosts.OnForget = m.forgetHost
	return m
}

// LateAfter is how long this host waits for a host that has not been seen yet, is not ready or has not acted yet, before it considers that
// host lost or late.
const LateAfter = 10 * time.Second
