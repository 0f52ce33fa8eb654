//go:build realhost

package e2e

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
)

// TestRealHelm: a chart of a daemon, with all that charts have beside it, is installed, upgraded, tested, rolled back and uninstalled by
// Helm 3 and 4 as on Kubernetes. Helm waits each time until everything is ready.
func TestRealHelm(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 1, 0, lab.Options{})
	for _, version := range []string{"helm3", "helm4"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			if out, err := exec.Command("../../scripts/tool", version, "version").CombinedOutput(); err != nil { // builds it if it is missing
				t.Fatalf("%v\n%s", err, out)
			}
			home := t.TempDir()
			h := helm{t: t, version: version, env: append(os.Environ(), "KUBECONFIG="+f.Hosts[0].Kubeconfig,
				"HELM_CACHE_HOME="+home, "HELM_CONFIG_HOME="+home, "HELM_DATA_HOME="+home)}
			picket := func(args ...string) string {
				t.Helper()
				out, err := f.Try(f.Hosts[0], "", append([]string{"--namespace=" + version}, args...)...)
				if err != nil {
					t.Fatal(err)
				}
				return out
			}
			runs := func(level string) {
				t.Helper()
				picket("rollout", "status", "ds/"+version, "--timeout=40s")
				if got := picket("get", "ds", version, "-o", "jsonpath={.spec.template.spec.containers[0].env[0].value}"); got != level {
					t.Errorf("the pods run with the level %s, want %s", got, level)
				}
			}
			out, err := h.try("install", version, "testdata/chart", "--create-namespace", "--atomic", "--set=hook=true")
			if err == nil || !strings.Contains(out, "picket runs a Job only if it has the annotation picket.io/run-on") {
				t.Errorf("a chart with a Job: %v\n%s", err, out)
			}
			h.run("install", version, "testdata/chart", "--atomic", "--set=hook=true", "--no-hooks")
			runs("info")
			h.run("upgrade", version, "testdata/chart", "--atomic", "--set=level=debug")
			runs("debug")
			if out, err := h.try("test", version, "--logs"); err != nil || !strings.Contains(out, "tested debug") {
				t.Errorf("helm test: %v\n%s", err, out)
			}
			h.run("rollback", version)
			runs("info")
			h.run("uninstall", version)
			left := picket("get", "ds,cm,sa,svc,pdb,netpol,pc,clusterroles,clusterrolebindings,secrets", "-o", "name")
			if strings.Contains(left, version) {
				t.Errorf("after uninstall there is still\n%s", left)
			}
		})
	}
}

type helm struct {
	t       *testing.T
	version string // its name in scripts/tool
	env     []string
}

// try runs a command that waits until what it did is done.
func (h helm) try(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(h.t.Context(), time.Minute)
	defer cancel()
	if args[0] != "test" { // it always waits
		args = append(args, "--wait")
	}
	cmd := exec.CommandContext(ctx, "../../scripts/tool", append([]string{h.version, "--namespace=" + h.version, "--timeout=40s"}, args...)...)
	cmd.Env = h.env
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (h helm) run(args ...string) {
	h.t.Helper()
	if out, err := h.try(args...); err != nil {
		h.t.Fatalf("%s %s: %v\n%s", h.version, strings.Join(args, " "), err, out)
	}
}
