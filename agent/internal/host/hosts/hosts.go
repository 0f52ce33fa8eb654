// Package hosts tracks the members of the fleet, publishes their Nodes, and reports the status and the conditions of this host.
package hosts

import (
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// Manager owns what this host knows about all hosts. Its methods run in the agent's loop.
type Manager struct {
	*core.Env
	specs *specs.Manager

	// sentStatus is the last status that other hosts were given. ReportStall needs it outside the loop.
	sentStatus atomic.Pointer[nodes.Status]

	listener Listener
	// OnForget is called when a host is removed from Nodes.
	OnForget func(name string)
	// extraPods returns the pods that this host publishes in its Report.
	extraPods         func() []*corev1.Pod
	DiskPressureBegan chan struct{}          // signals that unused images should be removed
	Nodes             map[string]*nodes.Node // all known hosts, see ForgetObsolete
	Reboots           nodes.Reboots          // of the hosts in the fleet
	Status            nodes.Status           // the status that this host reports about itself
	shortages         nodes.Shortages        // when memory, disk and PIDs were last low
	Members           map[string]Member
	Doors             fleet.Doors                     // read with Members, and when a host becomes a door or a plain host
	PendingChanges    map[string]*pendingChange       // of other hosts, see PublishChanges
	EverAlive         map[string]bool                 // hosts that were seen alive since the agent started
	Roster            map[string]daemonset.Entry      // shared with the planner: replaced by a new map, never modified
	RosterNames       []string                        // sorted; also shared
	rosterVersion     uint64                          // of Roster
	Leaving           bool                            // `picket leave` was called
	nextReport        time.Time                       // when to compare the stored Report of this host with the current one; zero is never
	ReportErr         error                           // why the current Report is not saved
	nextMemberRefresh time.Time                       // when to read the list of members again; zero is never
	refreshPace       core.Pace                       // limits how often the list of members is read
	nameConflicts     map[string]corev1.NodeCondition // conditions of names that two hosts use, by name
}

// New returns a Manager.
func New(env *core.Env, specs *specs.Manager, listener Listener, extraPods func() []*corev1.Pod, thresholds nodes.Thresholds) *Manager {
	return &Manager{
		Env: env, specs: specs, listener: listener, OnForget: func(string) {}, extraPods: extraPods, shortages: nodes.Shortages{Thresholds: thresholds},
		Nodes: map[string]*nodes.Node{env.Node.Name: env.Node}, Members: map[string]Member{}, PendingChanges: map[string]*pendingChange{},
		EverAlive: map[string]bool{}, Status: nodes.NewStatus(env.Now()), DiskPressureBegan: make(chan struct{}, 1),
	}
}

// Listener is notified of changes of hosts. The loop implements it. All calls are synchronous.
type Listener interface {
	// PlacementChanged is called when the labels or taints of this host have changed.
	PlacementChanged()
	// MembersChanged is called after the list of members was read.
	MembersChanged()
	// HostChanged is called when the Report of another host has changed or, with moved, its membership.
	HostChanged(n *nodes.Node, moved bool)
	// HostsPublished is called when HostChanged was called for all pending changes.
	HostsPublished()
}
