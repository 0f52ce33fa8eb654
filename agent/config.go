package agent

import "github.com/picketd/picket/agent/internal/wiring"

type (
	// Config is the agent's whole configuration, in the structure of /etc/picket/picketd.yaml. DefaultConfig and Config.FillIn set the
	// defaults; Config.Check and Config.CheckFiles validate it. For the fields and methods of this type and of its sections, run:
	//
	//	go doc github.com/picketd/picket/agent/internal/wiring.Config
	Config = wiring.Config
	// NodeConfig is the section node.
	NodeConfig = wiring.NodeConfig
	// ClusterConfig is the section cluster.
	ClusterConfig = wiring.ClusterConfig
	// APIConfig is the section api.
	APIConfig = wiring.APIConfig
	// PodAPIConfig is the section podAPI.
	PodAPIConfig = wiring.PodAPIConfig
	// MetricsConfig is the section metrics.
	MetricsConfig = wiring.MetricsConfig
	// DashboardConfig is the section dashboard.
	DashboardConfig = wiring.DashboardConfig
	// RuntimeConfig is the section runtime.
	RuntimeConfig = wiring.RuntimeConfig
	// LogConfig is the section log.
	LogConfig = wiring.LogConfig
	// AuditConfig is the section audit.
	AuditConfig = wiring.AuditConfig
	// PrometheusConfig is the section prometheus.
	PrometheusConfig = wiring.PrometheusConfig
	// OIDCConfig is the section oidc.
	OIDCConfig = wiring.OIDCConfig
	// Problem is one error in a configuration.
	Problem = wiring.Problem
)

// DefaultPodAPIAddress is picketd's default for podAPI.address. DefaultConfig leaves the key empty, so that a program that embeds an agent
// changes the host's routes and firewall for it, and takes port 10250, only on request.
const DefaultPodAPIAddress = wiring.DefaultPodAPIAddress

// DefaultConfig returns the static defaults. A key that is empty here is empty by default, or Config.FillIn sets it.
func DefaultConfig() Config { return wiring.DefaultConfig() }

// LastConfig returns the last content of a configuration file that the agent accepted. ok is false if dataDir has no copy.
func LastConfig(dataDir, file string) (text []byte, ok bool) { return wiring.LastConfig(dataDir, file) }
