// Package localpods creates, adopts, changes and evicts the pods of this host, and assigns host ports to them.
package localpods

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/sys/hostport"
	"github.com/picketd/picket/runtime"
)

// Manager owns the pods of this host. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	specs *specs.Manager
	hosts *hosts.Manager
	// listeners lists the sockets that listen on the host.
	listeners func() ([]hostport.Listener, error)
	// cutOff has the conflicts that ReportCutOffPrograms has reported, by pod.
	cutOff map[types.UID]string

	Pods *pods.Set
	// PodNumber returns a number that no other pod of this host has had.
	PodNumber    func() uint64
	Adopted      bool                                    // the containers that ran when the agent started have been adopted
	AdoptionDone chan struct{}                           // closed when Adopted is set; for other goroutines
	nextAdoption time.Time                               // when the next attempt to adopt them may begin
	Strays       map[types.UID][]runtime.ContainerStatus // containers that ran then without a pod record, until their DaemonSet claims them
	copied       map[types.NamespacedName]string         // the values in Report.Copied
	copiedAt     uint64                                  // pods.Set.Changes when they were collected
}

// New returns a Manager.
func New(env *core.Env, specs *specs.Manager, hosts *hosts.Manager, set *pods.Set, listeners func() ([]hostport.Listener, error)) *Manager {
	return &Manager{
		Env: env, specs: specs, hosts: hosts, listeners: listeners, Pods: set, PodNumber: env.State.Pods.Next,
		AdoptionDone: make(chan struct{}), Strays: map[types.UID][]runtime.ContainerStatus{},
	}
}
