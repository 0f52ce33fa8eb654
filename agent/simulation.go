package agent

import (
	"github.com/picketd/picket/agent/internal/host/reboot"
	"github.com/picketd/picket/agent/internal/network/hostaddress"
)

// With these methods, simulations (package agenttest) set what no configuration file can.

// RunOn sets the platform of a configuration that is used without NewOn.
func (c *Config) RunOn(p *Platform) { c.runsOn = p }

// Address returns the address at which other hosts reach the host. The caller may change it.
func (c *Config) Address() *hostaddress.Choice { return &c.address }

// Machine returns the replacement of the machine that a Job reboots, or nil.
func (c *Config) Machine() reboot.Machine { return c.machine }

// ReplaceMachine replaces the machine that a Job reboots.
func (c *Config) ReplaceMachine(m reboot.Machine) { c.machine = m }

// ActAsRelease makes the agent behave like a release that supports another fleet level. With nil, it behaves like this release.
func (c *Config) ActAsRelease(level *uint) { c.otherRelease = level }
