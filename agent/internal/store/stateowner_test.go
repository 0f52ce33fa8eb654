package store

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

func TestStateBelongsToOneFleet(t *testing.T) {
	cfg := agenttest.NewHost(t).Config
	if err := os.MkdirAll(agent.DataDir(cfg.DataDir).PodsDir(), 0o700); err != nil {
		t.Fatal(err)
	}
	one, two, three := agenttest.NewAuthority(t), agenttest.NewAuthority(t), agenttest.NewAuthority(t)
	// open says what is in the store, and puts something into an empty one.
	open := func(cfg agent.Config, content string) (found, told string) {
		t.Helper()
		trust, err := agent.NewTrust(cfg, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		db, err := agent.OpenStateFile(&cfg, trust)
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		trust.ReportTo(func(reason string, _ error) { told += reason })
		s, err := cluster.OpenStore(db, "host-01", time.Now)
		if err != nil {
			t.Fatal(err)
		}
		if o, ok := s.Get("x"); ok {
			return string(o.Body), told
		}
		if _, err := s.PutAll([]cluster.Write{{Key: "x", Body: []byte(content)}}); err != nil {
			t.Fatal(err)
		}
		return "", told
	}
	for _, step := range []struct {
		what        string
		fleet       string
		authorities []*pki.Authority // none: the host is by itself
		found       string           // "" when the state is new
		told        string
	}{
		{"a host by itself", "picket", nil, "", ""},
		{"it is given a name", "lonely", nil, "a host by itself", ""},
		{"its first fleet", "prod", []*pki.Authority{one}, "", ""},
		{"the same fleet", "prod", []*pki.Authority{one}, "its first fleet", ""},
		{"a second authority beside the first", "prod", []*pki.Authority{one, two}, "its first fleet", ""},
		{"another fleet of that authority", "test", []*pki.Authority{one}, "", "StateSetAside"},
		{"the first authority has gone", "prod", []*pki.Authority{two}, "its first fleet", "StateSetAside"},
		{"another authority", "prod", []*pki.Authority{three}, "", "StateSetAside"},
		{"its certificates are gone", "prod", nil, "a host by itself", "StateSetAside"},
		{"and are back", "prod", []*pki.Authority{two}, "its first fleet", ""},
		{"in the other fleet again", "test", []*pki.Authority{one, two}, "another fleet of that authority", "StateSetAside"},
	} {
		cfg.Cluster.Name = step.fleet
		if len(step.authorities) == 0 {
			agenttest.Certify(t, cfg, nil)
		} else {
			agenttest.Certify(t, cfg, step.authorities[0], step.authorities[1:]...)
		}
		if found, told := open(cfg, step.what); found != step.found || told != step.told {
			t.Errorf("%s: found the state of %q, told %q", step.what, found, told)
		}
	}
}

const oldWeb = "name: old}\nspec"

// A host that moves to another fleet goes on with all its pods, and finds its DaemonSets again when it comes back.
func TestAHostMovesToAnotherFleetAndBack(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		one, two := agenttest.NewAuthority(t), agenttest.NewAuthority(t)
		move := func(to *pki.Authority) {
			h.Stop()
			agenttest.Certify(t, h.Config, to)
			h.Boot()
			h.After(time.Minute)
		}
		move(one)
		h.Apply(agenttest.WebOf("busybox", ""))
		h.Apply(strings.ReplaceAll(agenttest.WebOf("busybox", ""), "name: web}\nspec", oldWeb))
		h.After(time.Second)
		before := h.Running()
		move(two)
		h.Apply(agenttest.WebOf("busybox", ""))
		h.After(time.Minute)
		move(one)
		h.DaemonSet("web")
		h.DaemonSet("old")
		now := h.Running()
		if len(before) != 2 || len(now) != 2 || !slices.ContainsFunc(before, func(c runtime.ContainerStatus) bool { return c.ID == now[0].ID }) ||
			!slices.ContainsFunc(before, func(c runtime.ContainerStatus) bool { return c.ID == now[1].ID }) {
			t.Errorf("running are %v, before %v", now, before)
		}
	})
}

// What is not wanted in the new fleet runs on, also after the host has lost its power, and ends by an order.
func TestAPodOfAnotherFleetIsDeleted(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Stop()
		agenttest.Certify(t, h.Config, agenttest.NewAuthority(t))
		h.Boot()
		h.Apply(agenttest.WebOf("busybox", ""))
		h.After(time.Second)
		h.Stop()
		agenttest.Certify(t, h.Config, agenttest.NewAuthority(t))
		h.Fake = runtimetest.NewFake()
		h.Boot()
		h.After(time.Minute)
		if len(h.Running()) != 1 {
			t.Fatal("the pod was to run on")
		}
		if err := h.Delete(pods.Resource, "default", h.OnlyPod().Name); err != nil {
			t.Fatal(err)
		}
		h.After(time.Minute)
		if len(h.Running()) != 0 || len(h.Pods()) != 0 {
			t.Errorf("%d containers run, %d pods are left", len(h.Running()), len(h.Pods()))
		}
	})
}

// A slip in cluster.name, on all hosts, changes nothing; who means it says picket leave first.
func TestAnotherClusterNameStopsNothing(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		restart := func(h *agenttest.FleetHost, name string) {
			h.Kill()
			h.Config.Cluster.Name = name
			h.Boot()
		}
		for _, name := range []string{"default", "picket"} {
			for _, h := range f.Hosts {
				restart(h, name)
			}
			f.Within(time.Minute, "the fleet is whole", func() bool {
				return f.AllReady() && f.Everywhere(func(h *agenttest.FleetHost) bool { return len(h.Running()) == 1 && h.WebReady(3, 3) })
			})
			if told := f.Hosts[0].EventsOf("FleetNameChanged"); (len(told) == 1) != (name == "default") {
				t.Errorf("with the name %s told is %q", name, told)
			}
		}
		leaver := f.Hosts[2]
		if err := leaver.Do(func() error { leaver.Loop.Hosts.Leaving = true; leaver.Loop.Hosts.UpdateRemoved(); return nil }); err != nil {
			t.Fatal(err)
		}
		leaver.After(time.Minute)
		restart(leaver, "test")
		if _, ok := leaver.Loop.Cache.Get(objects.ResourceDaemonSets, "default", "web"); ok || leaver.Loop.Fleet.Settings.Name != "test" {
			t.Error("a host that left is in its old fleet still")
		}
	})
}

// A host by itself takes what was applied to it into its first fleet, but for what the fleet has by the same name.
func TestAHostByItselfJoinsAFleet(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		f.Hosts[0].Apply(agenttest.WebOf("busybox:fleet", ""))
		h := f.Prepare("host-02", true)
		agenttest.Certify(t, h.Config, nil)
		h.Host.Boot()
		old := strings.ReplaceAll(agenttest.WebOf("busybox:old", ""), "name: web}\nspec", oldWeb)
		h.Apply(old)
		if err := h.Delete(objects.ResourceDaemonSets, "default", "old"); err != nil {
			t.Fatal(err)
		}
		h.After(time.Minute)
		h.Apply(old)
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.Apply(agenttest.WebOf("busybox:2", "")) // a higher generation than the fleet's
		h.After(time.Minute)
		ran := h.Running()
		h.Stop()

		h.Certify(true)
		f.Hosts = append(f.Hosts, h)
		h.Boot()
		f.Within(2*time.Minute, "both hosts run both", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				var images []string
				for _, p := range h.Pods() {
					if p.Spec.NodeName == h.Config.Node.Name {
						images = append(images, p.Spec.Containers[0].Image)
					}
				}
				slices.Sort(images)
				return slices.Equal(images, []string{"busybox:fleet", "busybox:old"}) && len(h.Running()) == 2
			})
		})
		if !slices.ContainsFunc(h.Running(), func(c runtime.ContainerStatus) bool { return c.ID == ran[0].ID || c.ID == ran[1].ID }) {
			t.Error("the pod that both want was replaced")
		}
	})
}

// A host that may not write for the fleet keeps what it had by itself until it may.
func TestAHostByItselfBecomesPlain(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Prepare("plain", false)
		agenttest.Certify(t, h.Config, nil)
		h.Host.Boot()
		h.Apply(agenttest.WebOf("busybox", ""))
		h.After(time.Minute)
		h.Stop()
		f.Hosts = append(f.Hosts, h)
		for _, door := range []bool{false, true} {
			h.Certify(door)
			h.Boot()
			time.Sleep(time.Minute)
			if _, known := f.Hosts[0].Loop.Cache.Get(objects.ResourceDaemonSets, "default", "web"); known != door || len(h.Running()) != 1 {
				t.Errorf("door %t: the fleet knows web: %t, %d containers run", door, known, len(h.Running()))
			}
			if told := h.EventsOf("NotTakenAlong"); (len(told) == 0) != door {
				t.Errorf("door %t: told is %q", door, told)
			}
			h.Kill()
		}
	})
}

// A host that leaves ends also the pods of DaemonSets that nobody has told it about: picket leave waits for all of them.
func TestAHostThatLeavesEndsWhatItDoesNotKnow(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox", ""))
		h.After(time.Second)
		h.Stop()
		if err := os.Remove(filepath.Join(h.Dir, "state.db")); err != nil {
			t.Fatal(err)
		}
		h.Boot()
		h.After(time.Minute)
		if len(h.Running()) != 1 {
			t.Fatal("a pod of an unknown DaemonSet was to run on")
		}
		if err := h.Do(func() error { h.Loop.Hosts.Leaving = true; h.Loop.Hosts.UpdateRemoved(); return nil }); err != nil {
			t.Fatal(err)
		}
		h.After(time.Minute)
		if len(h.Running()) != 0 || h.PodRecords() != 0 {
			t.Errorf("%d containers run, %d pods are left", len(h.Running()), h.PodRecords())
		}
	})
}
