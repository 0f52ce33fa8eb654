package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// A restarted agent adopts what runs: no container is touched.
func TestRestartTouchesNothing(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		before := h.onlyPod()
		h.stop()
		h.fake.Take()
		h.boot()
		after := h.onlyPod()
		if after.UID != before.UID || !podReady(after) || after.Status.ContainerStatuses[0].RestartCount != 0 {
			t.Errorf("after the restart: %s %+v", after.Name, after.Status)
		}
		for _, call := range h.fake.Take() {
			if !strings.HasPrefix(call, "setup") && !strings.HasPrefix(call, "image") && !strings.HasPrefix(call, "status") {
				t.Errorf("the restarted agent did: %s", call)
			}
		}
	})
}

// While containerd is away nothing is decided; when it comes, what was applied meanwhile starts.
func TestContainerdAwayAtStart(t *testing.T) {
	simtest.RunHosts(t, func(t *testing.T) {
		h := newTestHost(t)
		h.fake.SetDown(true)
		h.boot()
		defer func() { h.stop() }()
		h.apply(webOf("busybox:1", ""))
		if ready := conditionOf(h.node(), corev1.NodeReady); ready.Status != corev1.ConditionFalse || !strings.Contains(ready.Message, "containerd") {
			t.Errorf("%+v", ready)
		}
		h.after(time.Minute)
		h.fake.SetDown(false)
		h.after(time.Minute)
		if p := h.onlyPod(); !podReady(p) {
			t.Errorf("%+v", p.Status)
		}
	})
}

// The host went down with everything: the last-good state starts again.
func TestReboot(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		before := h.onlyPod()
		h.stop()
		h.fake.Reboot()
		h.boot()
		after := h.onlyPod()
		if after.UID != before.UID || !podReady(after) || after.Status.ContainerStatuses[0].RestartCount != 1 {
			t.Errorf("after the reboot: %+v", after.Status)
		}
	})
}

// Without its state file the agent leaves alone what runs, until the DaemonSet is applied again; then it knows its pods.
func TestLostStateFile(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		before := h.onlyPod()
		h.stop()
		if err := os.Remove(filepath.Join(h.dir, "state.db")); err != nil {
			t.Fatal(err)
		}
		h.boot()
		h.after(time.Hour)
		if p := h.onlyPod(); p.UID != before.UID || len(h.running()) != 1 {
			t.Fatalf("pod %s, %d containers run", p.Name, len(h.running()))
		}
		if h.eventsOf("UnknownDaemonSet") == nil {
			t.Error("no event says that the DaemonSet is not known")
		}
		// It is still looked after.
		h.fake.Exit(h.running()[0].ID, 1)
		h.after(time.Minute)
		if len(h.running()) != 1 {
			t.Error("a container of an unknown DaemonSet was not restarted")
		}
		h.apply(webOf("busybox:1", ""))
		if p := h.onlyPod(); p.UID != before.UID {
			t.Errorf("pod %s was replaced by %s", before.Name, p.Name)
		}
		if err := h.delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		if pods := h.pods(); len(pods) != 0 {
			t.Errorf("not deleted: %s", names(pods))
		}
	})
}

// A record that cannot be read is set aside, and made again from the containers' labels.
func TestDamagedRecord(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		before := h.onlyPod()
		h.stop()
		record := filepath.Join(h.cfg.data().podsDir(), string(before.UID)+".json")
		if err := os.WriteFile(record, []byte(`{"pod":`), 0o600); err != nil {
			t.Fatal(err)
		}
		h.fake.Take()
		h.boot()
		after := h.onlyPod()
		if after.UID != before.UID || after.Name != before.Name || !podReady(after) {
			t.Errorf("%s %s: %+v", after.Name, after.UID, after.Status)
		}
		for _, call := range h.fake.Take() {
			if strings.HasPrefix(call, "signal") || strings.HasPrefix(call, "remove") || strings.HasPrefix(call, "create") {
				t.Errorf("the agent did: %s", call)
			}
		}
		if _, err := os.Stat(record + ".corrupt"); err != nil {
			t.Errorf("the damaged record was not kept: %v", err)
		}
		if h.eventsOf("StateDamaged") == nil {
			t.Error("no event tells of it")
		}
	})
}

// A decision to stop is on disk before the first signal: the next agent carries it out.
func TestStopSurvivesTheAgent(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", "terminationGracePeriodSeconds: 60"))
		h.fake.SetDeaf("web-0")
		first := h.onlyPod()
		if err := h.delete(pods.Resource, "default", first.Name); err != nil {
			t.Fatal(err)
		}
		h.after(10 * time.Second)
		h.stop()
		h.boot()
		if p := h.onlyPod(); p.UID != first.UID || p.DeletionTimestamp == nil {
			t.Fatalf("%s: %v", p.Name, p.DeletionTimestamp)
		}
		h.after(49 * time.Second)
		if h.onlyPod().UID != first.UID {
			t.Error("killed before its time was over")
		}
		h.after(2 * time.Second)
		if p := h.onlyPod(); p.UID == first.UID || !podReady(p) {
			t.Errorf("not replaced after its grace period: %s %+v", p.Name, p.Status)
		}
	})
}

// noSpaceFor keeps the next record of a pod from being written: there is no space left.
func (h *testHost) noSpaceFor(p *corev1.Pod) {
	h.t.Helper()
	if err := os.Symlink("/dev/full", filepath.Join(h.cfg.data().podsDir(), string(p.UID)+".json.new")); err != nil {
		h.t.Fatal(err)
	}
}

// On a full disk a pod can be ended all the same: it may be what fills the disk. When there is room again, a restarted agent knows of it.
func TestAFullDiskKeepsNoPod(t *testing.T) {
	for name, end := range map[string]func(h *testHost, p *corev1.Pod) error{
		"deleted": func(h *testHost, p *corev1.Pod) error { return h.delete(pods.Resource, "default", p.Name) },
		"evicted": func(h *testHost, p *corev1.Pod) error {
			return h.do(func() error { return h.loop.localPods.EvictPod(p.UID, "it fills the disk", false) })
		},
		"its DaemonSet is deleted": func(h *testHost, _ *corev1.Pod) error { return h.delete(objects.ResourceDaemonSets, "default", "web") },
		"the host shuts down": func(h *testHost, _ *corev1.Pod) error {
			return h.do(func() error { h.loop.localPods.Pods.StopForShutdown(false, time.Minute, h.loop.Now()); return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHost(t, func(t *testing.T, h *testHost) {
				h.apply(webOf("busybox:1", "terminationGracePeriodSeconds: 60"))
				h.fake.SetDeaf("web-0")
				p := h.onlyPod()
				h.noSpaceFor(p)
				if err := end(h, p); err != nil {
					t.Fatal(err)
				}
				if inLoop(h, func() bool { return h.loop.localPods.Pods.ByUID[p.UID].StopRequest() == nil }) {
					t.Fatal("it runs on")
				}
				h.after(2 * core.Tick)
				h.stop()
				h.boot()
				runsOn := func() bool {
					left := h.loop.localPods.Pods.ByUID[p.UID]
					return left != nil && left.StopRequest() == nil
				}
				if inLoop(h, runsOn) {
					t.Error("a restarted agent lets it run on")
				}
			})
		})
	}
}
