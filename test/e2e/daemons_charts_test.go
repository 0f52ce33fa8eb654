//go:build realhost

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// providedPath returns the path in an environment variable. Without a path it skips the test.
func providedPath(t *testing.T, variable, what string) string {
	t.Helper()
	path := os.Getenv(variable)
	if path == "" {
		t.Skipf("%s must be the path of %s: see docs/design/testing.md", variable, what)
	}
	return path
}

// providedChart returns the directory of a vendor's chart. Without the chart it skips the test.
func providedChart(t *testing.T, name string) string {
	t.Helper()
	chart := filepath.Join(providedPath(t, "PICKET_CHARTS", "a directory of unpacked charts"), name)
	if _, err := os.Stat(chart); err != nil {
		t.Skipf("PICKET_CHARTS lacks the chart %s: %v", name, err)
	}
	return chart
}

// installChart installs a chart into the namespace monitoring. labValues override the value files in flags.
func (f *realFleet) installChart(chart, labValues string, flags ...string) {
	f.T.Helper()
	args := append([]string{"helm3", "install", filepath.Base(chart), chart, "--namespace=monitoring", "--create-namespace"}, flags...)
	cmd, home := exec.CommandContext(f.T.Context(), "../../scripts/tool", append(args, "--values=-")...), f.T.TempDir()
	cmd.Env = append(os.Environ(), "KUBECONFIG="+f.Hosts[0].Kubeconfig, "HELM_CACHE_HOME="+home, "HELM_CONFIG_HOME="+home, "HELM_DATA_HOME="+home)
	cmd.Stdin = strings.NewReader(labValues)
	if out, err := cmd.CombinedOutput(); err != nil {
		f.T.Fatalf("cannot install %s: %v\n%s", chart, err, out)
	}
}
