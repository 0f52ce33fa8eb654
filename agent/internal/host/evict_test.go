package host

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/runtime/runtimetest"
)

// Viewers see pods, and may not learn anything of what is in the Secrets that they use.
func TestPodsSayNothingOfSecrets(t *testing.T) {
	annotations := map[string]string{daemonset.AnnotationConfig: "e3b0c44298", "note": "kept"}
	h := &pods.Pod{Record: pods.Record{Pod: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: annotations}}}}
	if shown := h.APIPod().Annotations; len(shown) != 1 || shown["note"] != "kept" || len(annotations) != 2 {
		t.Errorf("shown are %v of %v", shown, annotations)
	}
}

const scratch = `volumes: [{name: scratch, emptyDir: {sizeLimit: 1Mi}}]`

// fill puts 2 MiB into the pod's emptyDir.
func fill(h *agenttest.Host, p *corev1.Pod) {
	h.T.Helper()
	if err := os.WriteFile(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(p.UID), "volumes", "scratch", "file"), make([]byte, 2<<20), 0o600); err != nil {
		h.T.Fatal(err)
	}
}

// A pod that outgrows its emptyDir is evicted, removed as a failed daemon pod, and made anew; when that happens again and again, at
// ever longer intervals.
func TestEvictedForItsEmptyDir(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", scratch))
		first := h.OnlyPod()
		h.After(time.Minute)
		if p := h.OnlyPod(); p.UID != first.UID {
			t.Fatalf("%+v", p.Status)
		}
		h.Fake.SetDeaf("web-0") // it does not hear its stop signal
		fill(h, first)
		h.After(agent.StorageInterval)
		const message = `Usage of EmptyDir volume "scratch" exceeds the limit "1Mi". `
		p := h.OnlyPod()
		if p.UID != first.UID || p.Status.Reason != "Evicted" || p.Status.Message != message || p.Status.Phase != corev1.PodRunning || p.DeletionTimestamp != nil {
			t.Errorf("while it ends: %+v", p.Status)
		}
		h.After(pods.EvictionGrace)
		second := h.OnlyPod()
		if second.UID == first.UID || !agent.PodReady(second) || second.Status.Reason != "" {
			t.Errorf("afterwards: %s %+v", second.UID, second.Status)
		}
		if got := h.EventsOf("Evicted"); len(got) != 1 || got[0] != message {
			t.Errorf("%q", got)
		}
		if got := h.EventsOf("FailedDaemonPod"); len(got) != 1 || !strings.Contains(got[0], "Found failed daemon pod default/"+first.Name) {
			t.Errorf("%q", got)
		}
		if _, err := os.Stat(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(first.UID))); !os.IsNotExist(err) {
			t.Errorf("its files are left: %v", err)
		}
		uids, failedFor := map[string]bool{}, time.Duration(0)
		for range 120 { // two minutes
			p := h.OnlyPod()
			if uids[string(p.UID)] = true; agent.PodReady(p) {
				fill(h, p)
			}
			if p.Status.Phase == corev1.PodFailed {
				failedFor += time.Second
				if p.Status.Reason != "Evicted" || len(h.Running()) != 0 {
					t.Fatalf("%+v, %d run", p.Status, len(h.Running()))
				}
			}
			h.After(time.Second)
		}
		if len(uids) < 4 || len(uids) > 7 || failedFor < 20*time.Second {
			t.Errorf("%d pods in two minutes, failed for %s", len(uids), failedFor)
		}
	})
}

// A failed pod stays one over a restart of the agent, and ends with its DaemonSet.
func TestEvictedOverARestart(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", scratch))
		for range 20 { // until the back-off lasts
			p := h.OnlyPod()
			if p.Status.Phase == corev1.PodFailed {
				break
			}
			if err := h.Do(func() error { return h.Loop.LocalPods.EvictPod(p.UID, "It took too much. ", false) }); err != nil {
				t.Fatal(err)
			}
			h.After(pods.EvictionGrace)
		}
		failed := h.OnlyPod()
		if failed.Status.Phase != corev1.PodFailed {
			t.Fatalf("%+v", failed.Status)
		}
		h.Stop()
		h.Fake.Take()
		h.Boot()
		if p := h.OnlyPod(); p.UID != failed.UID || p.Status.Phase != corev1.PodFailed || p.Status.Reason != "Evicted" || len(h.Running()) != 0 {
			t.Errorf("%+v, %d run", p.Status, len(h.Running()))
		}
		for _, call := range h.Fake.Take() {
			if strings.HasPrefix(call, "start") {
				t.Errorf("the restarted agent did: %s", call)
			}
		}
		if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		if pods := h.Pods(); len(pods) != 0 || h.PodRecords() != 0 {
			t.Errorf("left: %s", agenttest.PodNames(pods))
		}
	})
}

// Containers are measured with their logs and what they write beside their volumes; critical pods are told of, and left alone.
func TestEvictedForItsContainers(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		limited := strings.Replace(agenttest.WebOf("busybox:1", ""), `image: "busybox:1"`, `image: "busybox:1", resources: {limits: {ephemeral-storage: 1Mi}}`, 1)
		h.Apply(limited)
		first := h.OnlyPod()
		h.Fake.SetLayer("web-0", 1<<20-64<<10) // small files and directories count
		h.After(agent.MaxStorageInterval)
		if p := h.OnlyPod(); p.UID != first.UID {
			t.Fatalf("at its limit: %+v", p.Status)
		}
		logs := filepath.Join(h.Config.Runtime.PodLogs, "default_"+first.Name+"_"+string(first.UID), "web")
		if err := os.MkdirAll(logs, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(logs, "0.log"), make([]byte, 64<<10), 0o600); err != nil {
			t.Fatal(err)
		}
		h.After(agent.MaxStorageInterval)
		if got := h.EventsOf("Evicted"); len(got) == 0 || got[0] != "Pod ephemeral local storage usage exceeds the total limit of containers 1Mi. " {
			t.Errorf("%q", got)
		}
		h.Fake.SetLayer("web-0", 0)
		h.After(time.Hour)

		h.Apply(strings.ReplaceAll(strings.Replace(limited, "hostNetwork", "priorityClassName: system-node-critical\n      hostNetwork", 1), "web", "critical"))
		h.After(time.Second)
		h.Fake.SetLayer("critical-0", 2<<20)
		h.After(10 * time.Minute)
		if got := h.EventsOf("NotEvicted"); len(got) != 1 || len(h.Running()) != 2 {
			t.Errorf("%q, %d run", got, len(h.Running()))
		}
	})
}

// Pods without a limit are not measured.
func TestUnlimitedPodsAreNotMeasured(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", "volumes: [{name: scratch, emptyDir: {}}]"))
		a := &agent.Housekeeper{Loop: h.Loop, Runtime: asks{h.Fake, t}, Log: slog.New(slog.DiscardHandler)}
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan struct{})
		go func() { defer close(done); _ = a.StorageTask().Repeat(ctx) }()
		h.After(time.Hour)
		cancel()
		<-done
	})
}

// asks fails a test when a container is measured.
type asks struct {
	*runtimetest.Fake
	t *testing.T
}

func (a asks) LayerUsage(context.Context, string) (int64, error) {
	a.t.Error("measured")
	return 0, nil
}
