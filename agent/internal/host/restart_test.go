package host

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// A restarted agent adopts what runs: no container is touched.
func TestRestartTouchesNothing(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		before := h.OnlyPod()
		h.Stop()
		h.Fake.Take()
		h.Boot()
		after := h.OnlyPod()
		if after.UID != before.UID || !agent.PodReady(after) || after.Status.ContainerStatuses[0].RestartCount != 0 {
			t.Errorf("after the restart: %s %+v", after.Name, after.Status)
		}
		for _, call := range h.Fake.Take() {
			if !strings.HasPrefix(call, "setup") && !strings.HasPrefix(call, "image") && !strings.HasPrefix(call, "status") {
				t.Errorf("the restarted agent did: %s", call)
			}
		}
	})
}

// While containerd is away nothing is decided; when it comes, what was applied meanwhile starts.
func TestContainerdAwayAtStart(t *testing.T) {
	simtest.RunHosts(t, func(t *testing.T) {
		h := agenttest.NewHost(t)
		h.Fake.SetDown(true)
		h.Boot()
		defer func() { h.Stop() }()
		h.Apply(agenttest.WebOf("busybox:1", ""))
		if ready := agenttest.ConditionOf(h.Node(), corev1.NodeReady); ready.Status != corev1.ConditionFalse || !strings.Contains(ready.Message, "containerd") {
			t.Errorf("%+v", ready)
		}
		h.After(time.Minute)
		h.Fake.SetDown(false)
		h.After(time.Minute)
		if p := h.OnlyPod(); !agent.PodReady(p) {
			t.Errorf("%+v", p.Status)
		}
	})
}

// The host went down with everything: the last-good state starts again.
func TestReboot(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		before := h.OnlyPod()
		h.Stop()
		h.Fake.Reboot()
		h.Boot()
		after := h.OnlyPod()
		if after.UID != before.UID || !agent.PodReady(after) || after.Status.ContainerStatuses[0].RestartCount != 1 {
			t.Errorf("after the reboot: %+v", after.Status)
		}
	})
}

// Without its state file the agent leaves alone what runs, until the DaemonSet is applied again; then it knows its pods.
func TestLostStateFile(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		before := h.OnlyPod()
		h.Stop()
		if err := os.Remove(filepath.Join(h.Dir, "state.db")); err != nil {
			t.Fatal(err)
		}
		h.Boot()
		h.After(time.Hour)
		if p := h.OnlyPod(); p.UID != before.UID || len(h.Running()) != 1 {
			t.Fatalf("pod %s, %d containers run", p.Name, len(h.Running()))
		}
		if h.EventsOf("UnknownDaemonSet") == nil {
			t.Error("no event says that the DaemonSet is not known")
		}
		// It is still looked after.
		h.Fake.Exit(h.Running()[0].ID, 1)
		h.After(time.Minute)
		if len(h.Running()) != 1 {
			t.Error("a container of an unknown DaemonSet was not restarted")
		}
		h.Apply(agenttest.WebOf("busybox:1", ""))
		if p := h.OnlyPod(); p.UID != before.UID {
			t.Errorf("pod %s was replaced by %s", before.Name, p.Name)
		}
		if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		if pods := h.Pods(); len(pods) != 0 {
			t.Errorf("not deleted: %s", agenttest.PodNames(pods))
		}
	})
}

// A record that cannot be read is set aside, and made again from the containers' labels.
func TestDamagedRecord(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		before := h.OnlyPod()
		h.Stop()
		record := filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(before.UID)+".json")
		if err := os.WriteFile(record, []byte(`{"pod":`), 0o600); err != nil {
			t.Fatal(err)
		}
		h.Fake.Take()
		h.Boot()
		after := h.OnlyPod()
		if after.UID != before.UID || after.Name != before.Name || !agent.PodReady(after) {
			t.Errorf("%s %s: %+v", after.Name, after.UID, after.Status)
		}
		for _, call := range h.Fake.Take() {
			if strings.HasPrefix(call, "signal") || strings.HasPrefix(call, "remove") || strings.HasPrefix(call, "create") {
				t.Errorf("the agent did: %s", call)
			}
		}
		if _, err := os.Stat(record + ".corrupt"); err != nil {
			t.Errorf("the damaged record was not kept: %v", err)
		}
		if h.EventsOf("StateDamaged") == nil {
			t.Error("no event tells of it")
		}
	})
}

// A decision to stop is on disk before the first signal: the next agent carries it out.
func TestStopSurvivesTheAgent(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", "terminationGracePeriodSeconds: 60"))
		h.Fake.SetDeaf("web-0")
		first := h.OnlyPod()
		if err := h.Delete(pods.Resource, "default", first.Name); err != nil {
			t.Fatal(err)
		}
		h.After(10 * time.Second)
		h.Stop()
		h.Boot()
		if p := h.OnlyPod(); p.UID != first.UID || p.DeletionTimestamp == nil {
			t.Fatalf("%s: %v", p.Name, p.DeletionTimestamp)
		}
		h.After(49 * time.Second)
		if h.OnlyPod().UID != first.UID {
			t.Error("killed before its time was over")
		}
		h.After(2 * time.Second)
		if p := h.OnlyPod(); p.UID == first.UID || !agent.PodReady(p) {
			t.Errorf("not replaced after its grace period: %s %+v", p.Name, p.Status)
		}
	})
}

// noSpaceFor keeps the next record of a pod from being written: there is no space left.
func noSpaceFor(h *agenttest.Host, p *corev1.Pod) {
	h.T.Helper()
	if err := os.Symlink("/dev/full", filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(p.UID)+".json.new")); err != nil {
		h.T.Fatal(err)
	}
}

// On a full disk a pod can be ended all the same: it may be what fills the disk. When there is room again, a restarted agent knows of it.
func TestAFullDiskKeepsNoPod(t *testing.T) {
	for name, end := range map[string]func(h *agenttest.Host, p *corev1.Pod) error{
		"deleted": func(h *agenttest.Host, p *corev1.Pod) error { return h.Delete(pods.Resource, "default", p.Name) },
		"evicted": func(h *agenttest.Host, p *corev1.Pod) error {
			return h.Do(func() error { return h.Loop.LocalPods.EvictPod(p.UID, "it fills the disk", false) })
		},
		"its DaemonSet is deleted": func(h *agenttest.Host, _ *corev1.Pod) error {
			return h.Delete(objects.ResourceDaemonSets, "default", "web")
		},
		"the host shuts down": func(h *agenttest.Host, _ *corev1.Pod) error {
			return h.Do(func() error { h.Loop.LocalPods.Pods.StopForShutdown(false, time.Minute, h.Loop.Now()); return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
				h.Apply(agenttest.WebOf("busybox:1", "terminationGracePeriodSeconds: 60"))
				h.Fake.SetDeaf("web-0")
				p := h.OnlyPod()
				noSpaceFor(h, p)
				if err := end(h, p); err != nil {
					t.Fatal(err)
				}
				if agenttest.InLoop(h, func() bool { return h.Loop.LocalPods.Pods.ByUID[p.UID].StopRequest() == nil }) {
					t.Fatal("it runs on")
				}
				h.After(2 * core.Tick)
				h.Stop()
				h.Boot()
				runsOn := func() bool {
					left := h.Loop.LocalPods.Pods.ByUID[p.UID]
					return left != nil && left.StopRequest() == nil
				}
				if agenttest.InLoop(h, runsOn) {
					t.Error("a restarted agent lets it run on")
				}
			})
		})
	}
}
