package agent

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

// podReport returns what picket status concludes from this host's Nodes, DaemonSets and Jobs.
func (h *testHost) podReport() *report.Status {
	h.t.Helper()
	h.quiet()
	var hosts []corev1.Node
	for _, n := range core.ListCached[*corev1.Node](h.loop.Env, nodes.Resource) {
		hosts = append(hosts, *n)
	}
	in := report.Input{Nodes: hosts}
	for _, ds := range core.ListCached[*appsv1.DaemonSet](h.loop.Env, objects.ResourceDaemonSets) {
		var why *daemonset.Why
		if !report.IsSettled(ds) {
			var err error
			if why, err = (&backend{loop: h.loop}).Why(h.t.Context(), types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}); err != nil {
				h.t.Fatal(err)
			}
		}
		in.DaemonSets = append(in.DaemonSets, report.DaemonSet{DaemonSet: ds, Why: why})
	}
	for _, j := range core.ListCached[*batchv1.Job](h.loop.Env, objects.ResourceJobs) {
		in.Jobs = append(in.Jobs, *j)
	}
	return report.Build(in)
}

// crashContainer makes the running container with this name exit.
func (h *testHost) crashContainer(name string) {
	h.t.Helper()
	running := h.running()
	i := slices.IndexFunc(running, func(c runtime.ContainerStatus) bool { return c.Name == name })
	if i < 0 {
		h.t.Fatalf("container %s does not run", name)
	}
	h.fake.Exit(running[i].ID, 3)
	h.quiet()
}

// expectUnstable checks in each second of a period that every host reports an unstable pod on one host, and nothing else.
func (f *testFleet) expectUnstable(t *testing.T, host string, period time.Duration) {
	t.Helper()
	for range period / time.Second {
		time.Sleep(time.Second)
		for _, h := range f.hosts {
			s := h.podReport()
			if s.OK || !slices.ContainsFunc(s.Problems, func(p report.Problem) bool { return strings.Contains(p.Message, "is unstable") }) {
				t.Fatalf("%s reports %+v", h.cfg.Node.Name, s.Problems)
			}
			for _, p := range s.Problems {
				if !slices.Equal(p.Hosts, []string{host}) || p.Command == "" {
					t.Fatalf("%s reports %+v", h.cfg.Node.Name, p)
				}
			}
		}
	}
}

func (f *testFleet) expectNoProblem(limit time.Duration) {
	f.within(limit, "no host reports a problem", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.podReport().OK }) })
}

const stableWeb = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      initContainers:
        - {name: sidecar, image: "busybox:1", restartPolicy: Always}
      containers:
        - name: web
          image: "busybox:1"
          livenessProbe: {exec: {command: [live]}, periodSeconds: 2}
          readinessProbe: {exec: {command: [ready]}, periodSeconds: 1, failureThreshold: 1}
`

// withStableWeb runs stableWeb on two hosts at the newest level. failing has the probes that fail on the second host.
func withStableWeb(t *testing.T, test func(t *testing.T, f *testFleet, failing *atomic.Value)) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		if _, err := f.hosts[0].raiseLevel(); err != nil {
			t.Fatal(err)
		}
		var failing atomic.Value
		failing.Store("")
		f.hosts[1].fake.SetExec(func(_ string, e runtime.ExecConfig) (int, error) {
			if strings.Contains(failing.Load().(string), e.Command[0]) {
				return 1, nil
			}
			return 0, nil
		})
		f.hosts[0].apply(stableWeb)
		time.Sleep(time.Minute)
		f.expectNoProblem(time.Second)
		test(t, f, &failing)
	})
}

func TestUnstablePodIsReportedWhileItIsUp(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, c := range []struct {
		name, container string
		every, recovery time.Duration
	}{
		{"every 12 s", "web", 12 * time.Second, 30 * time.Second},
		{"every 40 s", "web", 40 * time.Second, 80 * time.Second},
		{"sidecar", "sidecar", 12 * time.Second, 30 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			withStableWeb(t, func(t *testing.T, f *testFleet, _ *atomic.Value) {
				two := f.hosts[1]
				two.crashContainer(c.container)
				time.Sleep(c.every)
				f.expectNoProblem(time.Second)
				for range 4 {
					two.crashContainer(c.container)
					f.expectUnstable(t, "host-02", c.every)
					if !f.hosts[0].webReady(2, 2) || f.hosts[0].daemonSet("web").Status.NumberAvailable != 2 {
						t.Fatalf("the counts have changed: %+v", f.hosts[0].daemonSet("web").Status)
					}
				}
				f.expectUnstable(t, "host-02", c.recovery-c.every-3*time.Second)
				f.expectNoProblem(10 * time.Second)
			})
		})
	}
}

func TestFailingProbesMakeAPodUnstable(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, probes := range []string{"ready", "live", "live ready"} {
		t.Run(probes, func(t *testing.T) {
			withStableWeb(t, func(t *testing.T, f *testFleet, failing *atomic.Value) {
				outage := func() {
					failing.Store(probes)
					time.Sleep(7 * time.Second)
					failing.Store("")
					time.Sleep(5 * time.Second)
				}
				outage()
				f.expectNoProblem(time.Second)
				outage()
				f.expectUnstable(t, "host-02", 15*time.Second)
				f.expectNoProblem(30 * time.Second)
			})
		})
	}
}

// A pod that crashes every 4 minutes stays unstable for 8, unless it is replaced.
func TestReplacingAnUnstablePodEndsTheProblem(t *testing.T) {
	for name, repair := range map[string]func(f *testFleet){
		"new template": func(f *testFleet) { f.hosts[0].apply(strings.ReplaceAll(stableWeb, "busybox:1", "busybox:2")) },
		"deleted pod": func(f *testFleet) {
			if err := f.hosts[1].delete(corev1.Resource("pods"), "default", f.hosts[1].ownPod().Name); err != nil {
				t.Error(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withStableWeb(t, func(t *testing.T, f *testFleet, _ *atomic.Value) {
				two := f.hosts[1]
				two.crashContainer("web")
				time.Sleep(4 * time.Minute)
				two.crashContainer("web")
				f.expectUnstable(t, "host-02", 5*time.Second)
				two.kill()
				two.boot()
				time.Sleep(20 * time.Second)
				f.expectUnstable(t, "host-02", time.Minute)
				repair(f)
				time.Sleep(20 * time.Second)
				f.expectNoProblem(time.Second)
			})
		})
	}
}

func TestRestartsOfTheHostDoNotMakeAPodUnstable(t *testing.T) {
	withStableWeb(t, func(t *testing.T, f *testFleet, _ *atomic.Value) {
		two := f.hosts[1]
		for i, event := range []func(){
			func() { two.crashContainer("web"); two.crashContainer("sidecar") },
			func() { two.kill(); two.boot() },
			func() { two.fake.SetDown(true); time.Sleep(10 * time.Second); two.fake.SetDown(false) },
			func() { two.powerCut(); two.boot() },
			func() { two.powerCut(); two.boot() },
			func() { two.crashContainer("web") },
			func() { time.Sleep(5 * time.Minute); two.crashContainer("web") },
		} {
			event()
			time.Sleep(20 * time.Second)
			for _, h := range f.hosts {
				if s := h.podReport(); !s.OK {
					t.Fatalf("after event %d, %s reports %+v", i, h.cfg.Node.Name, s.Problems)
				}
			}
		}
	})
}

// No DaemonSet status reports a bare pod, and the first release refuses a status that reports instability. The Node reports both.
func TestNodeReportsOtherUnstablePods(t *testing.T) {
	for _, container := range []string{"debugger", "web"} {
		t.Run(container, func(t *testing.T) {
			withFleet(t, 2, func(t *testing.T, f *testFleet) {
				two := f.hosts[1]
				f.hosts[0].apply(stableWeb)
				if err := two.debugNode("look", corev1.RestartPolicyAlways); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				before, _ := two.loop.Fleet.Statuses.Get("host-02", "default/web")
				two.crashContainer(container)
				time.Sleep(12 * time.Second)
				two.crashContainer(container)
				f.expectUnstable(t, "host-02", 25*time.Second)
				if now, _ := two.loop.Fleet.Statuses.Get("host-02", "default/web"); len(now.Body) != len(before.Body) {
					t.Errorf("at level 0 the status has %d bytes, and had %d", len(now.Body), len(before.Body))
				}
				f.expectNoProblem(10 * time.Second)
			})
		})
	}
}

// All hosts store the bare pods of a host, so these must not contain the end of a log.
func TestBarePodsAreReplicatedWithoutLogs(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		if err := h.debugNode("look", corev1.RestartPolicyNever); err != nil {
			t.Fatal(err)
		}
		h.crashContainer("debugger")
		_ = h.do(func() error {
			for _, own := range h.loop.localPods.Pods.ByUID {
				own.Pod = own.Pod.DeepCopy()
				own.Pod.Spec.Containers[0].TerminationMessagePolicy = corev1.TerminationMessageFallbackToLogsOnError
				own.Pod.Status.ContainerStatuses[0].State.Terminated.Message = "the end of the log"
			}
			return nil
		})
		h.after(time.Minute)
		stored, _ := h.loop.Store.Get(nodes.Key(h.cfg.Node.Name))
		if body := string(stored.Body); !strings.Contains(body, "FallbackToLogsOnError") || strings.Contains(body, "the end of the log") {
			t.Errorf("other hosts get %s", body)
		}
	})
}
