package agenttest

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/picketd/picket/agent"
)

// FleetConfig is the configuration of a host that was given the certificate of a fleet; nothing else is there yet.
func FleetConfig(t *testing.T, node string) agent.Config {
	t.Helper()
	dir := t.TempDir()
	cfg := agent.DefaultConfig()
	cfg.DataDir, cfg.RunDir, cfg.Manifests = filepath.Join(dir, "data"), filepath.Join(dir, "run"), filepath.Join(dir, "manifests.d")
	cfg.API.PKI, cfg.Cluster.GossipKeys = filepath.Join(dir, "pki"), ""
	cfg.Cluster.Bind, cfg.API.Listen, cfg.Metrics.Listen = "0.0.0.0:0", "0.0.0.0:0", "0.0.0.0:0"
	cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))

	named := cfg
	named.Node.Name = node
	Certify(t, named, NewAuthority(t))
	return cfg
}

// Boots makes an agent as picketd does on a host of that name, but for containerd, and closes it again.
func Boots(t *testing.T, cfg agent.Config, hostname string) *agent.Agent {
	t.Helper()
	return BootsOn(t, WithAddress(WithoutContainerd(), "127.0.0.1"), cfg, hostname)
}

// BootsOn is Boots on another platform.
func BootsOn(t *testing.T, p *agent.Platform, cfg agent.Config, hostname string) *agent.Agent {
	t.Helper()
	cfg.FillIn(hostname, func(path string) bool { _, err := os.Stat(path); return err == nil })
	a, err := agent.NewOn(cfg, p)
	if err != nil {
		t.Fatalf("the agent does not start: %v", err)
	}
	a.CleanUps.Run(a.Log)
	return a
}
