package agent

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/runtime/runtimetest"
)

const (
	// slowGrace is the grace period of both pods of applyWebAndShipper.
	slowGrace = 100 * time.Second
	// criticalClass is a field of a pod's spec.
	criticalClass = "priorityClassName: system-node-critical"
)

// applyWebAndShipper runs an ordinary and a critical DaemonSet. Both ignore their stop signal.
func (h *testHost) applyWebAndShipper() {
	const spec = "terminationGracePeriodSeconds: 100\n      nodeSelector: {rack: r1}\n      volumes: [{name: cache, emptyDir: {}}]\n      "
	h.mustChangeNode(func(n *corev1.Node) { n.Labels["rack"] = "r1" })
	h.apply(named("web", spec))
	h.apply(named("shipper", spec+criticalClass))
	h.after(time.Minute)
	h.fake.SetDeaf(h.containerOf("web"))
	h.fake.SetDeaf(h.containerOf("shipper"))
}

// containerOf returns the name of a running container in the fake's calls.
func (h *testHost) containerOf(name string) string {
	h.t.Helper()
	for _, c := range h.running() {
		if c.Name == name {
			return runtimetest.ShortID(c.ID)
		}
	}
	h.t.Fatalf("no container %s is running", name)
	return ""
}

func (h *testHost) mustChangeNode(change func(*corev1.Node)) {
	h.t.Helper()
	if err := h.changeNode(change); err != nil {
		h.t.Fatal(err)
	}
}

func (h *testHost) taintNoExecute() {
	h.mustChangeNode(func(n *corev1.Node) {
		n.Spec.Taints = []corev1.Taint{{Key: "broken", Effect: corev1.TaintEffectNoExecute}}
	})
}

func (h *testHost) deletePodOf(name string, grace *int64) {
	h.t.Helper()
	if _, err := h.write(api.Write{Resource: pods.Resource, Namespace: "default", Name: h.podOf(name).Name, GracePeriodSeconds: grace}); err != nil {
		h.t.Fatal(err)
	}
	h.quiet()
}

// expectSignalledAfter checks that a container got its stop signal as soon as another was killed, and returns that time.
func (h *testHost) expectSignalledAfter(killed, container string) time.Time {
	h.t.Helper()
	signalled := h.fake.When(h.t, "signal "+container+" ")
	if wait := signalled.Sub(h.fake.When(h.t, "signal "+killed+" SIGKILL")); wait < 0 || wait > time.Second {
		h.t.Errorf("%s got its stop signal %s after the end of %s", container, wait, killed)
	}
	return signalled
}

// Whatever stops the pods of a host, a critical pod runs until the ordinary pods have exited, and then gets its whole grace period.
func TestCriticalPodStopsLast(t *testing.T) {
	for name, stop := range map[string]func(h *testHost){
		"leave": func(h *testHost) {
			if err := h.agent().Leave(context.Background()); err != nil {
				h.t.Error(err)
			}
		},
		"a taint": (*testHost).taintNoExecute,
		"a taint, and a restart of the agent": func(h *testHost) {
			h.taintNoExecute()
			h.after(slowGrace / 2)
			h.stop()
			h.boot()
		},
		"a label": func(h *testHost) { h.mustChangeNode(func(n *corev1.Node) { delete(n.Labels, "rack") }) },
		"a drain": func(h *testHost) {
			h.mustChangeNode(func(n *corev1.Node) { n.Spec.Unschedulable = true })
			h.deletePodOf("shipper", nil)
			h.after(100 * time.Millisecond)
			h.deletePodOf("web", nil)
		},
		"deleted DaemonSets": func(h *testHost) {
			for _, name := range []string{"shipper", "web"} {
				if err := h.delete(schema.GroupResource{Group: "apps", Resource: "daemonsets"}, "default", name); err != nil {
					h.t.Fatal(err)
				}
				h.after(100 * time.Millisecond)
			}
		},
		"a new name": func(h *testHost) {
			h.stop()
			h.cfg.Node.Name = "host-02"
			h.boot()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHost(t, func(t *testing.T, h *testHost) {
				h.applyWebAndShipper()
				stop(h)
				time.Sleep(3 * slowGrace)
				signalled := h.expectSignalledAfter("web-0", "shipper-0")
				if grace := h.fake.When(t, "signal shipper-0 SIGKILL").Sub(signalled); grace != slowGrace {
					t.Errorf("the shipper had %s to stop", grace)
				}
			})
		})
	}
}

func TestCriticalJobStopsLast(t *testing.T) {
	for name, stop := range map[string]func(f *jobFleet){
		"a taint": func(f *jobFleet) { f.hosts[0].taintNoExecute() },
		"leave":   func(f *jobFleet) { _ = f.hosts[0].leaveWithin(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			withJobs(t, 1, 0, func(t *testing.T, f *jobFleet) {
				h := f.hosts[0]
				h.apply(taskOf("", "", criticalClass))
				h.applyWebAndShipper()
				web, task := h.containerOf("web"), h.containerOf(taskName)
				stop(f)
				time.Sleep(3 * slowGrace)
				h.expectSignalledAfter(web, task)
			})
		})
	}
}

// The wait ends with the ordinary pod, and not with its grace period. It also ends if that pod never exits.
func TestCriticalPodWaitsNoLongerThanNeeded(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(named("web", "terminationGracePeriodSeconds: 3600"))
		h.apply(named("shipper", criticalClass))
		h.taintNoExecute()
		h.after(2 * time.Second)
		if left := h.pods(); len(left) != 0 {
			t.Errorf("left: %s", names(left))
		}
	})
	withHost(t, func(t *testing.T, h *testHost) {
		h.applyWebAndShipper()
		h.fake.SetHang("signal web", true)
		h.taintNoExecute()
		h.after(slowGrace + 10*time.Second)
		h.fake.When(t, "signal shipper-0 ")
		h.fake.SetHang("signal web", false)
	})
}

// A change that concerns only the critical pod does not wait for an ordinary pod that happens to be stopping.
func TestSingleCriticalPodDoesNotWait(t *testing.T) {
	for name, stop := range map[string]func(h *testHost){
		"an update":  func(h *testHost) { h.apply(named("shipper", criticalClass)) },
		"delete pod": func(h *testHost) { h.deletePodOf("shipper", nil) },
		"delete pod --now, after a taint": func(h *testHost) {
			h.mustChangeNode(func(n *corev1.Node) { n.Spec.Unschedulable = true })
			h.taintNoExecute()
			h.deletePodOf("shipper", new(int64(1)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHost(t, func(t *testing.T, h *testHost) {
				h.applyWebAndShipper()
				h.deletePodOf("web", nil)
				stop(h)
				h.after(10 * time.Second)
				h.fake.When(t, "signal shipper-0 ")
			})
		})
	}
}

func TestCriticalPodIsEvictedLast(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.applyWebAndShipper()
		for _, p := range h.pods() {
			if err := os.Remove(filepath.Join(h.cfg.data().podsDir(), string(p.UID), "volumes/cache")); err != nil {
				t.Fatal(err)
			}
		}
		h.after(time.Minute)
		signals := slices.DeleteFunc(h.fake.Take(), func(call string) bool { return !strings.HasPrefix(call, "signal") })
		want := []string{"signal web-0 ", "signal web-0 SIGKILL", "signal shipper-0 ", "signal shipper-0 SIGKILL"}
		if !slices.Equal(signals, want) {
			t.Errorf("got %q, want %q", signals, want)
		}
	})
}
