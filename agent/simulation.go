package agent

import (
	"crypto/tls"
	"time"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/host/reboot"
	"github.com/picketd/picket/agent/internal/network/hostaddress"
)

// Package agent has aliases of the types of the configuration, so each member that they export is promised to other programs. Simulations
// (package agenttest) reach the other members through the functions of this file.

// RunOn sets the platform of a configuration that is used without NewOn.
func RunOn(c *Config, p *Platform) { c.runsOn = p }

// AddressOf returns the address at which other hosts reach the host. The caller may change it.
func AddressOf(c *Config) *hostaddress.Choice { return &c.address }

// MachineOf returns the replacement of the machine that a Job reboots, or nil.
func MachineOf(c *Config) reboot.Machine { return c.machine }

// ReplaceMachine replaces the machine that a Job reboots.
func ReplaceMachine(c *Config, m reboot.Machine) { c.machine = m }

// ActAsRelease makes the agent behave like a release that supports another fleet level. With nil, it behaves like this release.
func ActAsRelease(c *Config, level *uint) { c.otherRelease = level }

// GeneratedStateKey returns the path of the state key that the agent generates.
func GeneratedStateKey(c Config) string { return c.generatedStateKey() }

// FindStateKeys returns the state keys that the agent would use.
func FindStateKeys(c Config, now time.Time) fleet.StateKeys { return c.findStateKeys(now) }

// WithBrowserCertificate returns the TLS configuration of the dashboard, given that of the API.
func WithBrowserCertificate(c DashboardConfig, api *tls.Config) *tls.Config {
	return c.withBrowserCertificate(api)
}

// BrowserCertificateError returns what is wrong with dashboard.certificate.
func BrowserCertificateError(c DashboardConfig) error { return c.certificateError() }
