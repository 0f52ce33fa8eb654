package host

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/spec/priority"
)

// ended says whether the shutdown is over.
func ended(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

func named(name, extra string) string {
	return strings.ReplaceAll(agenttest.WebOf("busybox:1", extra), "web", name)
}

// Pods get their grace period when the host goes down, critical ones after the others; nothing takes their place. After the boot they
// are there again, as new ones: nothing has failed.
func TestShutdown(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(named("web", ""))
		h.Apply(named("short", "terminationGracePeriodSeconds: 5"))
		h.Apply(named("long", "terminationGracePeriodSeconds: 3600"))
		h.Apply(named("critical", "priorityClassName: system-node-critical"))
		h.Apply(named("cluster", "priorityClassName: system-cluster-critical"))
		for _, name := range []string{"short-0", "long-0", "cluster-0"} {
			h.Fake.SetDeaf(name)
		}
		before := map[string]bool{}
		for _, p := range h.Pods() {
			before[string(p.UID)] = true
		}
		h.Fake.Take()
		down := time.Now()
		done := h.ShutDown()
		ready := agenttest.ConditionOf(h.Node(), corev1.NodeReady)
		if ready.Status != corev1.ConditionFalse || ready.Message != "node is shutting down" || h.EventsOf("Shutdown") == nil {
			t.Errorf("%+v", ready)
		}
		h.After(priority.ShutdownGrace - time.Second)
		calls := h.Fake.Take()
		for _, want := range []string{"signal web-0 ", "signal short-0 ", "signal short-0 SIGKILL", "signal long-0 "} {
			if !slices.Contains(calls, want) {
				t.Errorf("no %q in %q", want, calls)
			}
		}
		for _, call := range calls {
			if strings.Contains(call, "critical") || strings.Contains(call, "cluster") || strings.HasPrefix(call, "create") || call == "signal long-0 SIGKILL" {
				t.Errorf("too early: %s", call)
			}
		}
		h.After(time.Second + priority.ShutdownGraceCritical - time.Millisecond)
		if calls := h.Fake.Take(); !slices.Contains(calls, "signal long-0 SIGKILL") || !slices.Contains(calls, "signal critical-0 ") {
			t.Errorf("%q", calls)
		}
		if ended(done) {
			t.Errorf("it is over after %s", time.Since(down))
		}
		h.After(time.Second)
		if !ended(done) || len(h.Running()) != 0 {
			t.Errorf("it goes on, %d run", len(h.Running()))
		}
		h.After(10 * time.Minute) // an agent that does not end all the same
		for _, call := range h.Fake.Take() {
			if strings.HasPrefix(call, "create") {
				t.Errorf("afterwards: %s", call)
			}
		}
		h.Stop()
		h.Fake.Reboot()
		h.Boot()
		h.After(time.Second)
		pods := h.Pods()
		if len(pods) != 5 {
			t.Errorf("after the boot: %s", agenttest.PodNames(pods))
		}
		for _, p := range pods {
			if before[string(p.UID)] || !agent.PodReady(p) || p.Status.ContainerStatuses[0].RestartCount != 0 {
				t.Errorf("%s: %+v", p.Name, p.Status)
			}
		}
		if h.EventsOf("FailedDaemonPod") != nil || h.EventsOf("BackOff") != nil || agenttest.ConditionOf(h.Node(), corev1.NodeReady).Status != corev1.ConditionTrue {
			t.Errorf("%q", h.EventsOf("FailedDaemonPod"))
		}
		for name, d := range h.Entries() {
			if d.Memory.Failures.Count != 0 {
				t.Errorf("%s: %+v", name, d.Memory.Failures)
			}
		}
	})
}

// Pods that hear their stop signal end at once, and the host waits no longer than that; what does not hear SIGKILL is not waited for.
func TestShutdownIsShort(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(named("web", ""))
		h.Apply(named("critical", "priorityClassName: system-node-critical"))
		done := h.ShutDown()
		h.After(2 * agent.ExitPollInterval)
		if !ended(done) || len(h.Running()) != 0 {
			t.Errorf("it goes on, %d run", len(h.Running()))
		}
	})
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(named("web", ""))
		h.Fake.SetHang("signal", true)
		done := h.ShutDown()
		h.After(priority.ShutdownGrace + agent.KillTimeout + agent.ExitPollInterval)
		if !ended(done) {
			t.Error("it goes on for ever")
		}
		h.Fake.SetHang("signal", false)
	})
}

// Other hosts hear that the host goes down, and that its pods end, while it does: an update of theirs must not count on them.
func TestFleetHearsOfAShutdown(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].Apply(agenttest.WebOf("busybox:1", ""))
		f.Within(10*time.Second, "web runs everywhere", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(2, 2) })
		})
		f.Hosts[1].Fake.SetDeaf("web-0")
		done := f.Hosts[1].ShutDown()
		f.Within(5*time.Second, "the other host hears of it", func() bool {
			s := f.Hosts[0].DaemonSet("web").Status
			return f.Hosts[0].NodeReady("host-02") == corev1.ConditionFalse && s.NumberReady == 1 && s.DesiredNumberScheduled == 2
		})
		if ended(done) {
			t.Error("it is over too early to tell")
		}
		f.Within(time.Minute, "it is over", func() bool { return ended(done) })
	})
}
