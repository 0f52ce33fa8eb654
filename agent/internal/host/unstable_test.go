package host

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

// expectUnstable checks in each second of a period that every host reports an unstable pod on one host, and nothing else.
func expectUnstable(f *agenttest.Fleet, t *testing.T, host string, period time.Duration) {
	t.Helper()
	for range period / time.Second {
		time.Sleep(time.Second)
		for _, h := range f.Hosts {
			s := h.PodReport()
			if s.OK || !slices.ContainsFunc(s.Problems, func(p report.Problem) bool { return strings.Contains(p.Message, "is unstable") }) {
				t.Fatalf("%s reports %+v", h.Config.Node.Name, s.Problems)
			}
			for _, p := range s.Problems {
				if !slices.Equal(p.Hosts, []string{host}) || p.Command == "" {
					t.Fatalf("%s reports %+v", h.Config.Node.Name, p)
				}
			}
		}
	}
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
func withStableWeb(t *testing.T, test func(t *testing.T, f *agenttest.Fleet, failing *atomic.Value)) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		var failing atomic.Value
		failing.Store("")
		f.Hosts[1].Fake.SetExec(func(_ string, e runtime.ExecConfig) (int, error) {
			if strings.Contains(failing.Load().(string), e.Command[0]) {
				return 1, nil
			}
			return 0, nil
		})
		f.Hosts[0].Apply(stableWeb)
		time.Sleep(time.Minute)
		f.ExpectNoProblem(time.Second)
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
			withStableWeb(t, func(t *testing.T, f *agenttest.Fleet, _ *atomic.Value) {
				two := f.Hosts[1]
				two.CrashContainer(c.container)
				time.Sleep(c.every)
				f.ExpectNoProblem(time.Second)
				for range 4 {
					two.CrashContainer(c.container)
					expectUnstable(f, t, "host-02", c.every)
					if !f.Hosts[0].WebReady(2, 2) || f.Hosts[0].DaemonSet("web").Status.NumberAvailable != 2 {
						t.Fatalf("the counts have changed: %+v", f.Hosts[0].DaemonSet("web").Status)
					}
				}
				expectUnstable(f, t, "host-02", c.recovery-c.every-3*time.Second)
				f.ExpectNoProblem(10 * time.Second)
			})
		})
	}
}

func TestFailingProbesMakeAPodUnstable(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, probes := range []string{"ready", "live", "live ready"} {
		t.Run(probes, func(t *testing.T) {
			withStableWeb(t, func(t *testing.T, f *agenttest.Fleet, failing *atomic.Value) {
				outage := func() {
					failing.Store(probes)
					time.Sleep(7 * time.Second)
					failing.Store("")
					time.Sleep(5 * time.Second)
				}
				outage()
				f.ExpectNoProblem(time.Second)
				outage()
				expectUnstable(f, t, "host-02", 15*time.Second)
				f.ExpectNoProblem(30 * time.Second)
			})
		})
	}
}

// A pod that crashes every 4 minutes stays unstable for 8, unless it is replaced.
func TestReplacingAnUnstablePodEndsTheProblem(t *testing.T) {
	for name, repair := range map[string]func(f *agenttest.Fleet){
		"new template": func(f *agenttest.Fleet) { f.Hosts[0].Apply(strings.ReplaceAll(stableWeb, "busybox:1", "busybox:2")) },
		"deleted pod": func(f *agenttest.Fleet) {
			if err := f.Hosts[1].Delete(corev1.Resource("pods"), "default", f.Hosts[1].OwnPod().Name); err != nil {
				t.Error(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withStableWeb(t, func(t *testing.T, f *agenttest.Fleet, _ *atomic.Value) {
				two := f.Hosts[1]
				two.CrashContainer("web")
				time.Sleep(4 * time.Minute)
				two.CrashContainer("web")
				expectUnstable(f, t, "host-02", 5*time.Second)
				two.Kill()
				two.Boot()
				time.Sleep(20 * time.Second)
				expectUnstable(f, t, "host-02", time.Minute)
				repair(f)
				time.Sleep(20 * time.Second)
				f.ExpectNoProblem(time.Second)
			})
		})
	}
}

func TestRestartsOfTheHostDoNotMakeAPodUnstable(t *testing.T) {
	withStableWeb(t, func(t *testing.T, f *agenttest.Fleet, _ *atomic.Value) {
		two := f.Hosts[1]
		for i, event := range []func(){
			func() { two.CrashContainer("web"); two.CrashContainer("sidecar") },
			func() { two.Kill(); two.Boot() },
			func() { two.Fake.SetDown(true); time.Sleep(10 * time.Second); two.Fake.SetDown(false) },
			func() { two.PowerCut(); two.Boot() },
			func() { two.PowerCut(); two.Boot() },
			func() { two.CrashContainer("web") },
			func() { time.Sleep(5 * time.Minute); two.CrashContainer("web") },
		} {
			event()
			time.Sleep(20 * time.Second)
			for _, h := range f.Hosts {
				if s := h.PodReport(); !s.OK {
					t.Fatalf("after event %d, %s reports %+v", i, h.Config.Node.Name, s.Problems)
				}
			}
		}
	})
}

// No DaemonSet status reports a bare pod, and the first release refuses a status that reports instability. The Node reports both.
func TestNodeReportsOtherUnstablePods(t *testing.T) {
	for _, container := range []string{"debugger", "web"} {
		t.Run(container, func(t *testing.T) {
			agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
				two := f.Hosts[1]
				f.Hosts[0].Apply(stableWeb)
				if err := debugNode(two.Host, "look", corev1.RestartPolicyAlways); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute)
				before, _ := two.Loop.Fleet.Statuses.Get("host-02", "default/web")
				two.CrashContainer(container)
				time.Sleep(12 * time.Second)
				two.CrashContainer(container)
				expectUnstable(f, t, "host-02", 25*time.Second)
				if now, _ := two.Loop.Fleet.Statuses.Get("host-02", "default/web"); len(now.Body) != len(before.Body) {
					t.Errorf("at level 0 the status has %d bytes, and had %d", len(now.Body), len(before.Body))
				}
				f.ExpectNoProblem(10 * time.Second)
			})
		})
	}
}

// All hosts store the bare pods of a host, so these must not contain the end of a log.
func TestBarePodsAreReplicatedWithoutLogs(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		if err := debugNode(h, "look", corev1.RestartPolicyNever); err != nil {
			t.Fatal(err)
		}
		h.CrashContainer("debugger")
		_ = h.Do(func() error {
			for _, own := range h.Loop.LocalPods.Pods.ByUID {
				own.Pod = own.Pod.DeepCopy()
				own.Pod.Spec.Containers[0].TerminationMessagePolicy = corev1.TerminationMessageFallbackToLogsOnError
				own.Pod.Status.ContainerStatuses[0].State.Terminated.Message = "the end of the log"
			}
			return nil
		})
		h.After(time.Minute)
		stored, _ := h.Loop.Store.Get(nodes.Key(h.Config.Node.Name))
		if body := string(stored.Body); !strings.Contains(body, "FallbackToLogsOnError") || strings.Contains(body, "the end of the log") {
			t.Errorf("other hosts get %s", body)
		}
	})
}
