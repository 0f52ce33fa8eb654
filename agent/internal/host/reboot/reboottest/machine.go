// Package reboottest has a machine that only counts the reboots that are requested.
package reboottest

import (
	"context"
	"fmt"
	"sync"

	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/job"
)

// Machine implements reboot.Machine. The zero value can reboot, and requires no reboot. Pass the same Machine to every agent of a host.
type Machine struct {
	mu       sync.Mutex
	state    State
	boots    int
	requests int
}

// State is what a Machine reports.
type State struct {
	Disabled  bool  // picketd does not start at boot
	Required  bool  // until the next Boot
	CheckErr  error // of IsRequired
	RebootErr error // of Reboot
	System    job.System
	Commands  map[string]error // the results of Run; other commands succeed
}

// Set changes what the machine reports.
func (m *Machine) Set(s State) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = s
}

func (m *Machine) get() State {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state
}

// Boot gives the machine a new boot ID. Call it while no agent runs.
func (m *Machine) Boot() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.boots++
	m.state.Required = false
}

// Requests returns how often Reboot was called. The test then shuts the agent down, calls Boot, and starts another agent.
func (m *Machine) Requests() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.requests
}

func (m *Machine) BootID() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return fmt.Sprintf("00000000-0000-4000-8000-%012d", m.boots)
}

func (m *Machine) StartsAtBoot() bool { return !m.get().Disabled }

func (m *Machine) Need() fleetinfo.RebootNeed {
	switch s := m.get(); {
	case s.CheckErr != nil:
		return fleetinfo.RebootNeedUnknown
	case s.Required:
		return fleetinfo.RebootRequired
	}
	return fleetinfo.RebootNotRequired
}

func (m *Machine) IsRequired(context.Context) (bool, error) {
	s := m.get()
	return s.Required, s.CheckErr
}

func (m *Machine) Inspect(context.Context) job.System { return m.get().System }

func (m *Machine) Run(_ context.Context, command string) error { return m.get().Commands[command] }

func (m *Machine) Reboot(context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.requests++
	return m.state.RebootErr
}
