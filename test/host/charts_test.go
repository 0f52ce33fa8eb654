//go:build realhost

package host

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/manifest"
)

// envCharts names a folder with charts as `helm pull` leaves them, unpacked or not.
const envCharts = "PICKET_CHARTS"

// publishedCharts are charts of daemons, with the values that one has to give, and those that switch off what is no DaemonSet.
var publishedCharts = []struct {
	name   string
	values []string
}{
	{"prometheus-node-exporter", nil},
	{"prometheus-smartctl-exporter", nil},
	{"fluent-bit", nil},
	{"vector", []string{"role=Agent"}},
	{"datadog", []string{
		"datadog.apiKey=none", "datadog.operator.enabled=false", "clusterAgent.enabled=false",
		"agents.containers.systemProbe.securityContext.capabilities.add={SYS_ADMIN,SYS_PTRACE,NET_ADMIN}", // test machines lack SYS_RESOURCE
	}},
	{"falco", nil},
}

// TestRealCharts: charts that projects publish are installed by Helm as they are, with stand-ins for their images. Helm waits until all is
// ready, the containers are given what the chart asks for, and nothing is left after uninstall.
func TestRealCharts(t *testing.T) {
	dir := os.Getenv(envCharts)
	if dir == "" {
		t.Skipf("%s names no folder with published charts; `helm pull --repo=URL --untar fluent-bit` puts one there", envCharts)
	}
	if out, err := exec.Command("../../scripts/tool", "helm4", "version").CombinedOutput(); err != nil { // builds it if it is missing
		t.Fatalf("%v\n%s", err, out)
	}
	if !inMachine(t, "-test.parallel", corpusAtOnce) {
		return
	}
	h := newRealHost(t)
	h.cfg.Runtime.PodLogs, h.cfg.Runtime.ContainerLogs = "/var/log/pods", "/var/log/containers"
	if err := errors.Join(os.MkdirAll(h.cfg.Manifests, 0o755), shared.registry.WriteHosts(h.cfg.Runtime.HostsDir, "_default")); err != nil {
		t.Fatal(err)
	}
	h.start()
	home := t.TempDir()
	t.Run("charts", func(t *testing.T) {
		for _, chart := range publishedCharts {
			t.Run(chart.name, func(t *testing.T) {
				t.Parallel()
				r := chartRun{t: t, env: append(os.Environ(), "KUBECONFIG="+h.kubeconfig(),
					"HELM_CACHE_HOME="+home, "HELM_CONFIG_HOME="+home, "HELM_DATA_HOME="+home), name: chart.name, path: findChart(t, dir, chart.name)}
				for _, value := range chart.values {
					r.values = append(r.values, "--set="+value)
				}
				r.on(h.in(t))
			})
		}
	})
}

// findChart returns the chart's directory or archive.
func findChart(t *testing.T, dir, name string) string {
	t.Helper()
	for _, pattern := range []string{name, name + "-[0-9]*.tgz"} {
		if found, err := filepath.Glob(filepath.Join(dir, pattern)); err == nil && len(found) > 0 {
			return found[0]
		}
	}
	t.Skipf("there is no chart %s in %s", name, dir)
	return ""
}

// chartRun installs one chart, as a release and into a namespace of its name.
type chartRun struct {
	t          *testing.T
	env        []string
	name, path string
	values     []string
}

func (r *chartRun) on(h *realHost) {
	rendered := r.read(append([]string{"template", r.name, r.path, "--dry-run=server", "--no-hooks"}, r.values...)...)
	pushStandIns(r.t, []*corpusCase{rendered})
	installed := make(chan error, 1)
	go func() {
		out, err := r.command(append([]string{"install", r.name, r.path, "--create-namespace", "--wait", "--timeout=3m"}, r.values...)...).CombinedOutput()
		if err != nil {
			err = errors.New(string(out))
		}
		installed <- err
	}()
	run := &corpusRun{realHost: h, corpusCase: rendered, t: r.t, client: h.clientset()}
	run.wait("the chart's pod is there", func(p *corev1.Pod) bool { return p != nil })
	run.corpusCase = r.read("get", "manifest", r.name) // some charts have random values
	run.start()
	if err := <-installed; err != nil {
		r.t.Fatalf("helm install: %v\n%s", err, run.complaints())
	}
	r.t.Logf("%d facts checked", run.look())
	if out, err := r.command("uninstall", r.name, "--wait", "--timeout=1m").CombinedOutput(); err != nil {
		r.t.Errorf("helm uninstall: %v\n%s", err, out)
	}
	run.wait("nothing is left", func(p *corev1.Pod) bool { return p == nil })
}

func (r *chartRun) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(context.WithoutCancel(r.t.Context()), "../../scripts/tool", append([]string{"helm4", "--namespace=" + r.name}, args...)...)
	cmd.Env = r.env
	return cmd
}

// read reads the manifest that a command of Helm prints.
func (r *chartRun) read(args ...string) *corpusCase {
	r.t.Helper()
	cmd := r.command(args...)
	text, err := cmd.Output()
	if err != nil {
		r.t.Fatalf("helm %v: %v", args, err)
	}
	c := &corpusCase{name: r.name}
	if c.parsed, err = manifest.Decode(r.name, text); err != nil {
		r.t.Fatal(err)
	}
	for _, obj := range c.parsed.Objects {
		obj.SetNamespace(r.name)
		if ds, ok := obj.(*appsv1.DaemonSet); ok {
			c.ds = ds
		}
	}
	if c.ds == nil {
		r.t.Fatalf("helm %v: no DaemonSet in\n%s", args, text)
	}
	return c
}
