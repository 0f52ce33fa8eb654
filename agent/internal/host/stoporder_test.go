package host

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/pods"
)

const (
	// slowGrace is the grace period of both pods of applyWebAndShipper.
	slowGrace = 100 * time.Second
	// criticalClass is a field of a pod's spec.
	criticalClass = "priorityClassName: system-node-critical"
)

// applyWebAndShipper runs an ordinary and a critical DaemonSet. Both ignore their stop signal.
func applyWebAndShipper(h *agenttest.Host) {
	const spec = "terminationGracePeriodSeconds: 100\n      nodeSelector: {rack: r1}\n      volumes: [{name: cache, emptyDir: {}}]\n      "
	h.MustChangeNode(func(n *corev1.Node) { n.Labels["rack"] = "r1" })
	h.Apply(named("web", spec))
	h.Apply(named("shipper", spec+criticalClass))
	h.After(time.Minute)
	h.Fake.SetDeaf(containerOf(h, "web"))
	h.Fake.SetDeaf(containerOf(h, "shipper"))
}

// containerOf returns the name of a running container in the fake's calls.
func containerOf(h *agenttest.Host, name string) string {
	h.T.Helper()
	for _, c := range h.Running() {
		if c.Name == name {
			return fmt.Sprint(c.Name, "-", c.Attempt)
		}
	}
	h.T.Fatalf("no container %s is running", name)
	return ""
}

func deletePodOf(h *agenttest.Host, name string, grace *int64) {
	h.T.Helper()
	if _, err := h.Write(cache.Write{Resource: pods.Resource, Namespace: "default", Name: podOf(h, name).Name, GracePeriodSeconds: grace}); err != nil {
		h.T.Fatal(err)
	}
	h.Quiet()
}

// expectSignalledAfter checks that a container got its stop signal as soon as another was killed, and returns that time.
func expectSignalledAfter(h *agenttest.Host, killed, container string) time.Time {
	h.T.Helper()
	signalled := h.Fake.When(h.T, "signal "+container+" ")
	if wait := signalled.Sub(h.Fake.When(h.T, "signal "+killed+" SIGKILL")); wait < 0 || wait > time.Second {
		h.T.Errorf("%s got its stop signal %s after the end of %s", container, wait, killed)
	}
	return signalled
}

// Whatever stops the pods of a host, a critical pod runs until the ordinary pods have exited, and then gets its whole grace period.
func TestCriticalPodStopsLast(t *testing.T) {
	for name, stop := range map[string]func(h *agenttest.Host){
		"leave": func(h *agenttest.Host) {
			if err := h.Agent().Leave(context.Background()); err != nil {
				h.T.Error(err)
			}
		},
		"a taint": (*agenttest.Host).TaintNoExecute,
		"a taint, and a restart of the agent": func(h *agenttest.Host) {
			h.TaintNoExecute()
			h.After(slowGrace / 2)
			h.Stop()
			h.Boot()
		},
		"a label": func(h *agenttest.Host) { h.MustChangeNode(func(n *corev1.Node) { delete(n.Labels, "rack") }) },
		"a drain": func(h *agenttest.Host) {
			h.MustChangeNode(func(n *corev1.Node) { n.Spec.Unschedulable = true })
			deletePodOf(h, "shipper", nil)
			h.After(100 * time.Millisecond)
			deletePodOf(h, "web", nil)
		},
		"deleted DaemonSets": func(h *agenttest.Host) {
			for _, name := range []string{"shipper", "web"} {
				if err := h.Delete(schema.GroupResource{Group: "apps", Resource: "daemonsets"}, "default", name); err != nil {
					h.T.Fatal(err)
				}
				h.After(100 * time.Millisecond)
			}
		},
		"a new name": func(h *agenttest.Host) {
			h.Stop()
			h.Config.Node.Name = "host-02"
			h.Boot()
		},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
				applyWebAndShipper(h)
				stop(h)
				time.Sleep(3 * slowGrace)
				signalled := expectSignalledAfter(h, "web-0", "shipper-0")
				if grace := h.Fake.When(t, "signal shipper-0 SIGKILL").Sub(signalled); grace != slowGrace {
					t.Errorf("the shipper had %s to stop", grace)
				}
			})
		})
	}
}

func TestCriticalJobStopsLast(t *testing.T) {
	for name, stop := range map[string]func(f *agenttest.JobFleet){
		"a taint": func(f *agenttest.JobFleet) { f.Hosts[0].TaintNoExecute() },
		"leave":   func(f *agenttest.JobFleet) { _ = leaveWithin(f.Hosts[0], time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithJobs(t, 1, 0, func(t *testing.T, f *agenttest.JobFleet) {
				h := f.Hosts[0]
				h.Apply(agenttest.TaskOf("", "", criticalClass))
				applyWebAndShipper(h.Host)
				web, task := containerOf(h.Host, "web"), containerOf(h.Host, agenttest.TaskName)
				stop(f)
				time.Sleep(3 * slowGrace)
				expectSignalledAfter(h.Host, web, task)
			})
		})
	}
}

// The wait ends with the ordinary pod, and not with its grace period. It also ends if that pod never exits.
func TestCriticalPodWaitsNoLongerThanNeeded(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(named("web", "terminationGracePeriodSeconds: 3600"))
		h.Apply(named("shipper", criticalClass))
		h.TaintNoExecute()
		h.After(2 * time.Second)
		if left := h.Pods(); len(left) != 0 {
			t.Errorf("left: %s", agenttest.PodNames(left))
		}
	})
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		applyWebAndShipper(h)
		h.Fake.SetHang("signal web", true)
		h.TaintNoExecute()
		h.After(slowGrace + 10*time.Second)
		h.Fake.When(t, "signal shipper-0 ")
		h.Fake.SetHang("signal web", false)
	})
}

// A change that concerns only the critical pod does not wait for an ordinary pod that happens to be stopping.
func TestSingleCriticalPodDoesNotWait(t *testing.T) {
	for name, stop := range map[string]func(h *agenttest.Host){
		"an update":  func(h *agenttest.Host) { h.Apply(named("shipper", criticalClass)) },
		"delete pod": func(h *agenttest.Host) { deletePodOf(h, "shipper", nil) },
		"delete pod --now, after a taint": func(h *agenttest.Host) {
			h.MustChangeNode(func(n *corev1.Node) { n.Spec.Unschedulable = true })
			h.TaintNoExecute()
			deletePodOf(h, "shipper", new(int64(1)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
				applyWebAndShipper(h)
				deletePodOf(h, "web", nil)
				stop(h)
				h.After(10 * time.Second)
				h.Fake.When(t, "signal shipper-0 ")
			})
		})
	}
}

func TestCriticalPodIsEvictedLast(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		applyWebAndShipper(h)
		for _, p := range h.Pods() {
			if err := os.Remove(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(p.UID), "volumes/cache")); err != nil {
				t.Fatal(err)
			}
		}
		h.After(time.Minute)
		signals := slices.DeleteFunc(h.Fake.Take(), func(call string) bool { return !strings.HasPrefix(call, "signal") })
		want := []string{"signal web-0 ", "signal web-0 SIGKILL", "signal shipper-0 ", "signal shipper-0 SIGKILL"}
		if !slices.Equal(signals, want) {
			t.Errorf("got %q, want %q", signals, want)
		}
	})
}
