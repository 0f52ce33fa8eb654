package host

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// With the whole data directory lost the DaemonSet finds its pod again when it comes back, and does not put a second one beside it.
func TestLostDataDirectory(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		before := h.OnlyPod()
		h.LoseEverything()
		if len(h.Running()) != 1 || h.EventsOf("UnknownPod") == nil {
			t.Errorf("%d containers run, events %q", len(h.Running()), h.EventsOf("UnknownPod"))
		}
		h.Fake.Take()
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.After(time.Minute)
		p := h.OnlyPod()
		if p.UID != before.UID || p.Name != before.Name || !agent.PodReady(p) || len(h.Running()) != 1 {
			t.Errorf("%s became %s %+v; %d containers run", before.Name, p.Name, p.Status, len(h.Running()))
		}
		for _, call := range h.Fake.Take() {
			if strings.HasPrefix(call, "create") || strings.HasPrefix(call, "signal") || strings.HasPrefix(call, "remove") {
				t.Errorf("the agent did: %s", call)
			}
		}
		h.Fake.Exit(h.Running()[0].ID, 1)
		h.After(time.Minute)
		if len(h.Running()) != 1 {
			t.Error("nobody looks after it")
		}
	})
}

// When the DaemonSet that comes back has another template, the pod of the old one ends before the new one starts.
func TestLostDataDirectoryAndAnotherTemplate(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		before := h.OnlyPod()
		h.Fake.SetDeaf("web-0")
		h.LoseEverything()
		h.Apply(strings.Replace(agenttest.WebOf("busybox:2", ""), "{name: web, image", "{name: other, image", 1))
		h.After(29 * time.Second)
		if p := h.OnlyPod(); p.UID != before.UID || p.DeletionTimestamp == nil || len(h.Running()) != 1 {
			t.Errorf("pod %s, ends %v; %d containers run", p.Name, p.DeletionTimestamp, len(h.Running()))
		}
		h.After(time.Minute)
		if p := h.OnlyPod(); p.UID == before.UID || !agent.PodReady(p) || len(h.Running()) != 1 {
			t.Errorf("pod %s %+v; %d containers run", p.Name, p.Status, len(h.Running()))
		}
	})
}

// One that ended meanwhile, unheard, is not taken for a running one.
func TestLostDataDirectoryAndAnExit(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.LoseEverything()
		h.Fake.Exit(h.Running()[0].ID, 3)
		h.After(time.Minute)
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.After(time.Minute)
		if p := h.OnlyPod(); !agent.PodReady(p) || p.Status.ContainerStatuses[0].RestartCount != 1 || len(h.Running()) != 1 {
			t.Errorf("%+v; %d containers run", p.Status, len(h.Running()))
		}
	})
}

// A containerd that takes questions and never answers, before what runs is known: writes wait for one question, not for one each.
func TestContainerdHangsAtAdoption(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		before := h.OnlyPod()
		h.Stop()
		h.Fake.SetHang("containers", true)
		h.Boot()
		began := time.Now()
		for i := range 20 {
			h.Apply(fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: c%d}}", i))
		}
		if took := time.Since(began); took > core.RuntimeTimeout {
			t.Errorf("20 writes took %s", took)
		}
		h.Fake.SetHang("containers", false)
		h.After(core.RuntimeTimeout + 2*core.Tick)
		if p := h.OnlyPod(); p.UID != before.UID || !agent.PodReady(p) {
			t.Errorf("not adopted: %+v", p.Status)
		}
	})
}

// A power cut took the record of a pod, which is not synced, and its containers: its files and logs go too.
func TestLostRecordAndContainers(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		before := h.OnlyPod()
		h.Stop()
		logs := filepath.Join(h.Config.Runtime.PodLogs, "default_"+before.Name+"_"+string(before.UID))
		link := filepath.Join(h.Config.Runtime.ContainerLogs, "link.log")
		if err := errors.Join(
			os.Truncate(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(before.UID)+".json"), 0),
			os.MkdirAll(filepath.Join(logs, "web"), 0o755), os.MkdirAll(filepath.Dir(link), 0o755), os.Symlink(filepath.Join(logs, "web", "0.log"), link),
			os.Mkdir(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), "lost+found"), 0o700),
		); err != nil {
			t.Fatal(err)
		}
		h.Fake.Reboot()
		h.Boot()
		h.After(time.Minute)
		after := h.OnlyPod()
		for _, path := range []string{filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(before.UID)), logs, link} {
			if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("left behind: %s", path)
			}
		}
		if len(h.Running()) != 1 || after.UID == before.UID || !agent.PodReady(after) {
			t.Errorf("pod %s %+v", after.Name, after.Status)
		}
		for _, path := range []string{string(after.UID), string(after.UID) + ".json", string(before.UID) + ".json.corrupt", "lost+found"} {
			if _, err := os.Stat(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), path)); err != nil {
				t.Error(err)
			}
		}
	})
}

// A state file that is lost on a host whose clock begins in the past at every boot gives out the same numbers again: a new pod
// must not take the place of one that is there.
func TestNumbersGivenOutAgain(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		first := h.OnlyPod()
		if err := h.Do(func() error {
			number := h.Loop.LocalPods.PodNumber() - 2 // the first pod has the one after it
			h.Loop.LocalPods.PodNumber = func() uint64 { number++; return number }
			name, err := h.Loop.LocalPods.CreatePod(h.Loop.Specs.EntryOf(pods.Owner(first)), daemonset.Action{Revision: first.Labels["controller-revision-hash"]}, time.Now())
			if err == nil && name == first.Name {
				t.Error("the name was given out again")
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	})
}

// The host got another name: what its pods were told of their node is no longer true.
func TestRenamedHost(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		before := h.OnlyPod()
		h.Stop()
		h.Config.Node.Name = "host-02"
		h.Boot()
		after := h.OnlyPod()
		if after.UID == before.UID || after.Spec.NodeName != "host-02" || !agent.PodReady(after) {
			t.Errorf("pod %s is on node %s: %+v", after.Name, after.Spec.NodeName, after.Status)
		}
		if len(h.Running()) != 1 || len(h.EventsOf("NodeRenamed")) != 1 {
			t.Errorf("%d containers run, events: %v", len(h.Running()), h.EventsOf("NodeRenamed"))
		}
	})
}

// A DaemonSet that was deleted and made anew while containerd was away finds its pod, which names its present uid.
func TestRecreatedBeforeAdoption(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		before := h.OnlyPod()
		h.Stop()
		h.Fake.SetDown(true)
		h.Boot()
		if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Fatal(err)
		}
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.Fake.SetDown(false)
		h.After(time.Minute)
		after := h.OnlyPod()
		if after.UID != before.UID || metav1.GetControllerOf(after).UID != h.DaemonSet("web").UID {
			t.Errorf("pod %s belongs to %s, the DaemonSet is %s", after.Name, metav1.GetControllerOf(after).UID, h.DaemonSet("web").UID)
		}
	})
}

// A pod that is older than a mark by which changes are noticed is not changed: installing a release restarts nothing. From then on it has
// the mark.
func TestPodsOlderThanTheMarkOfTheirConfig(t *testing.T) {
	for name, age := range map[string]func(h *agenttest.Host, path string) error{
		"no mark in the record": func(_ *agenttest.Host, path string) error {
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			return os.WriteFile(path, bytes.ReplaceAll(b, []byte(daemonset.AnnotationConfig), []byte("note")), 0o600)
		},
		"no record": func(_ *agenttest.Host, path string) error { return os.Remove(path) },
		"no record, and no revision on its containers": func(h *agenttest.Host, path string) error {
			for _, c := range h.Fake.List() {
				delete(c.Labels, pod.LabelRevision)
			}
			return os.Remove(path)
		},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
				h.Apply(agenttest.Settings("1") + "---\n" + agenttest.WebWithSettings("busybox", ""))
				h.After(time.Minute)
				ran := h.Running()[0].ID
				h.Stop()
				if err := age(h, filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(h.OnlyPod().UID)+".json")); err != nil {
					t.Fatal(err)
				}
				h.Boot()
				h.After(time.Minute)
				if now := h.Running(); len(now) != 1 || now[0].ID != ran {
					t.Errorf("running are %v, before %s", now, ran)
				}
				h.Apply(agenttest.Settings("2"))
				h.After(time.Minute)
				if now := h.Running(); len(now) != 1 || now[0].ID == ran {
					t.Errorf("with another config running are %v, before %s", now, ran)
				}
			})
		})
	}
}
