package workload

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

// update applies another image and returns the revision that came of it.
func update(h *agenttest.Host, image string) (revision string) {
	h.T.Helper()
	h.Apply(agenttest.PausedWeb(image))
	_ = h.Do(func() error {
		revision = specs.CurrentRevision(h.Loop.Specs.Entries[agenttest.Web].Revisions)
		return nil
	})
	return revision
}

// withWarm runs a test on a host where busybox:1 runs and busybox:2 is warm.
func withWarm(t *testing.T, f func(t *testing.T, h *agenttest.Host, revision string)) {
	t.Helper()
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.PausedWeb("busybox:1"))
		revision := update(h, "busybox:2")
		h.Act(daemonset.Action{Kind: daemonset.Prepare, Revision: revision})
		f(t, h, revision)
	})
}

func TestWarmHandOver(t *testing.T) {
	withWarm(t, func(t *testing.T, h *agenttest.Host, revision string) {
		old := h.OnlyPod() // nobody is shown the warm one
		warm := h.OnlyWarm()
		if !warm.Prepared || warm.Trouble != "" || warm.Revision != revision || warm.ImagesOnly || len(h.Running()) != 1 || len(h.Fake.List()) != 2 {
			t.Fatalf("warm %+v, containers %+v", warm, h.Fake.List())
		}
		if o := h.Observed().Pods; len(o) != 1 || o[0].UID != string(old.UID) || len(h.EventsOf("Started")) != 1 {
			t.Errorf("pods %+v, events %q", o, h.EventsOf("Started"))
		}
		h.After(time.Minute)
		h.Fake.Take()
		h.Act(daemonset.Action{Kind: daemonset.Delete, UID: string(old.UID)})
		ended := slices.IndexFunc(h.Observed().Pods, func(p daemonset.Pod) bool { return p.UID == string(old.UID) && p.Ended && p.Terminating })
		if ended < 0 {
			t.Errorf("the old pod has ended, and is told as %+v", h.Observed().Pods)
		}
		if calls := h.Fake.Take(); !slices.Equal(calls, []string{"signal web-0 ", "start web-0"}) {
			t.Errorf("calls %q: the start comes before all that is left of the old one", calls)
		}
		created := h.Loop.Now()
		h.After(time.Minute)
		p := h.OnlyPod()
		if string(p.UID) != warm.UID || !agent.PodReady(p) || !p.CreationTimestamp.Time.Equal(created.Truncate(time.Second)) && !p.CreationTimestamp.Time.Equal(created) {
			t.Errorf("pod %s, created %v, %+v", p.UID, p.CreationTimestamp, p.Status)
		}
		if len(h.Observed().Warm) != 0 || len(h.Fake.List()) != 1 {
			t.Errorf("left: %+v %+v", h.Observed().Warm, h.Fake.List())
		}
		h.Stop()
		h.Boot()
		h.After(time.Minute)
		if again := h.OnlyPod(); again.UID != p.UID || len(h.Running()) != 1 || len(h.Observed().Warm) != 0 {
			t.Errorf("after a restart: %s, warm %+v", again.UID, h.Observed().Warm)
		}
	})
}

func TestWarmPodIsDiscarded(t *testing.T) {
	gone := func(t *testing.T, h *agenttest.Host, pods int) {
		t.Helper()
		h.After(time.Minute)
		if len(h.Fake.List()) != pods || h.PodRecords() != pods || len(h.Observed().Warm) != 0 {
			t.Errorf("left: containers %+v, warm %+v, %d pods", h.Fake.List(), h.Observed().Warm, h.PodRecords())
		}
		if records, _ := filepath.Glob(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), "*.json")); len(records) != pods {
			t.Errorf("records %q", records)
		}
	}
	t.Run("by the planner", func(t *testing.T) {
		withWarm(t, func(t *testing.T, h *agenttest.Host, revision string) {
			h.Act(daemonset.Action{Kind: daemonset.Discard, UID: h.OnlyWarm().UID})
			gone(t, h, 1)
		})
	})
	t.Run("with its DaemonSet", func(t *testing.T) {
		withWarm(t, func(t *testing.T, h *agenttest.Host, revision string) {
			if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
				t.Fatal(err)
			}
			gone(t, h, 0)
			if len(h.Entries()) != 0 {
				t.Errorf("DaemonSets are left: %v", h.Entries())
			}
		})
	})
	t.Run("when the host is out", func(t *testing.T) {
		withWarm(t, func(t *testing.T, h *agenttest.Host, revision string) {
			if err := h.Do(func() error { h.Loop.Hosts.Leaving = true; h.Loop.Hosts.UpdateRemoved(); return nil }); err != nil {
				t.Fatal(err)
			}
			gone(t, h, 0)
		})
	})
	t.Run("when its record is lost", func(t *testing.T) {
		withWarm(t, func(t *testing.T, h *agenttest.Host, revision string) {
			uid := h.OnlyWarm().UID
			h.Stop()
			if err := os.Remove(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), uid+".json")); err != nil {
				t.Fatal(err)
			}
			h.Boot()
			gone(t, h, 1)
		})
	})
	t.Run("when the host has another name", func(t *testing.T) {
		withWarm(t, func(t *testing.T, h *agenttest.Host, revision string) {
			uid := h.OnlyWarm().UID
			h.Stop()
			h.Config.Node.Name = "host-02"
			h.Boot()
			h.After(time.Minute)
			if slices.ContainsFunc(h.Fake.List(), func(c runtime.ContainerStatus) bool { return c.PodUID == uid }) {
				t.Error("it is left")
			}
		})
	})
}

func TestWarmPodOutlivesTheAgent(t *testing.T) {
	withWarm(t, func(t *testing.T, h *agenttest.Host, revision string) {
		before, old := h.OnlyWarm(), h.OnlyPod()
		h.After(time.Second)
		h.Stop()
		h.Fake.Take()
		h.Boot()
		h.After(time.Minute)
		after := h.OnlyWarm()
		if !after.Since.After(before.Since) {
			t.Errorf("the time that the agent was away counts: %v after %v", after.Since, before.Since)
		}
		if after.Since = before.Since; after != before {
			t.Errorf("%+v became %+v", before, after)
		}
		for _, call := range h.Fake.Take() {
			if call != "setup" {
				t.Errorf("the agent did: %s", call)
			}
		}
		if p := h.OnlyPod(); p.UID != old.UID {
			t.Errorf("a paused update replaced pod %s when the agent came back", old.Name)
		}
	})
}

// A record that could not be written says that the pod was never started; what runs says otherwise.
func TestReleasedPodWhoseRecordIsOld(t *testing.T) {
	withWarm(t, func(t *testing.T, h *agenttest.Host, revision string) {
		record := filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), h.OnlyWarm().UID+".json")
		warm, err := os.ReadFile(record)
		if err != nil {
			t.Fatal(err)
		}
		old := h.OnlyPod()
		h.Act(daemonset.Action{Kind: daemonset.Delete, UID: string(old.UID)})
		h.After(time.Minute)
		h.Stop()
		if err := os.WriteFile(record, warm, 0o600); err != nil {
			t.Fatal(err)
		}
		h.Boot()
		h.After(time.Minute)
		if p := h.OnlyPod(); p.Labels["controller-revision-hash"] != revision || !agent.PodReady(p) || len(h.Observed().Warm) != 0 || len(h.Running()) != 1 {
			t.Errorf("%+v, warm %+v", p.Status, h.Observed().Warm)
		}
	})
}

func TestTroubleOfAWarmPodIsToldToThePlanner(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.PausedWeb("busybox:1"))
		h.Fake.SetFail("image busybox:2", context.DeadlineExceeded)
		revision := update(h, "busybox:2")
		h.Act(daemonset.Action{Kind: daemonset.Prepare, Revision: revision})
		if w := h.OnlyWarm(); w.Prepared || w.Trouble != "ErrImagePull: context deadline exceeded" {
			t.Errorf("warm %+v", w)
		}
		h.Fake.SetFail("image busybox:2", nil)
		h.After(time.Minute)
		if w := h.OnlyWarm(); !w.Prepared || w.Trouble != "" {
			t.Errorf("warm %+v", w)
		}
	})
}

// A host whose turn is far away pulls images only, until the update is paused; the same becomes its warm pod when its turn is near.
func TestImagesArePulledAheadOfTheTurn(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 6, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(6)
		last := f.Hosts[5]
		web := func(paused string) {
			f.Hosts[0].Apply(strings.Replace(agenttest.WebUpdating("busybox:2", "1", "picket.io/paused: "+paused), "spec:\n", "spec:\n  minReadySeconds: 10\n", 1))
		}
		pulled := func() bool {
			warm := last.Observed().Warm
			return len(warm) == 1 && warm[0].ImagesOnly && warm[0].Prepared && len(last.Fake.List()) == 1
		}
		web(`"false"`)
		f.Within(time.Minute, "it has the image", pulled)
		web(`"true"`)
		f.Within(time.Minute, "the pause has come to it", func() bool { return len(last.Observed().Warm) == 0 })
		web(`"false"`)
		f.Within(time.Minute, "it has the image", pulled)
		uid := last.OnlyWarm().UID
		f.Within(time.Minute, "it has a warm pod", func() bool {
			warm := last.Observed().Warm
			return len(warm) == 1 && warm[0].UID == uid && !warm[0].ImagesOnly && warm[0].Prepared && len(last.Fake.List()) == 2
		})
		f.RollsOut(2*time.Minute, "busybox:2", 1)
		if now := string(last.OwnPod().UID); now != uid || len(last.Observed().Warm) > 0 || last.PodRecords() > 2 {
			t.Errorf("pod %s runs in place of %s; left are %+v", now, uid, last.Observed().Warm)
		}
	})
}

// A pod that mounts a ConfigMap as its environment is made again when that changes.
func TestWarmPodFollowsConfigMaps(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x}\ndata: {A: old}\n")
		text := strings.Replace(agenttest.PausedWeb("busybox:1"), "image:", "envFrom: [{configMapRef: {name: x}}], image:", 1)
		h.Apply(text)
		h.Apply(strings.Replace(text, "busybox:1", "busybox:2", 1))
		var revision string
		_ = h.Do(func() error {
			revision = specs.CurrentRevision(h.Loop.Specs.Entries[agenttest.Web].Revisions)
			return nil
		})
		h.Act(daemonset.Action{Kind: daemonset.Prepare, Revision: revision})
		warm := h.OnlyWarm()
		h.Apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x}\ndata: {A: new}\n")
		if env := h.Fake.Config(podspec.LongContainerID(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(warm.UID)}}, "web", 0)).Env; !slices.Contains(env, "A=new") || !h.OnlyWarm().Prepared {
			t.Errorf("env %q of %+v", env, h.OnlyWarm())
		}
	})
}
