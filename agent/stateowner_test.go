package agent

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// certify gives a host a certificate of an authority; others are trusted beside it. Without an authority it has none.
func certify(t *testing.T, cfg Config, authority *pki.Authority, others ...*pki.Authority) {
	t.Helper()
	if authority == nil {
		if err := os.RemoveAll(cfg.API.PKI); err != nil {
			t.Fatal(err)
		}
		return
	}
	pair, err := authority.IssueHost(pki.Host{Node: cfg.Node.Name, Door: true}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	ca := authority.CertificatePEM()
	for _, o := range others {
		ca = append(ca, o.CertificatePEM()...)
	}
	if err := (pki.HostKit{CA: ca, Pair: pair}).Write(cfg.API.PKI, true); err != nil {
		t.Fatal(err)
	}
}

func newAuthority(t *testing.T) *pki.Authority {
	t.Helper()
	a, err := pki.NewAuthority("prod", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestStateBelongsToOneFleet(t *testing.T) {
	cfg := newTestHost(t).cfg
	if err := os.MkdirAll(cfg.data().podsDir(), 0o700); err != nil {
		t.Fatal(err)
	}
	one, two, three := newAuthority(t), newAuthority(t), newAuthority(t)
	// open says what is in the store, and puts something into an empty one.
	open := func(cfg Config, content string) (found, told string) {
		t.Helper()
		trust, err := newTrust(cfg, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		db, err := openStateFile(&cfg, trust)
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		trust.reportTo(func(reason string, _ error) { told += reason })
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
			certify(t, cfg, nil)
		} else {
			certify(t, cfg, step.authorities[0], step.authorities[1:]...)
		}
		if found, told := open(cfg, step.what); found != step.found || told != step.told {
			t.Errorf("%s: found the state of %q, told %q", step.what, found, told)
		}
	}
}

const oldWeb = "name: old}\nspec"

// A host that moves to another fleet goes on with all its pods, and finds its DaemonSets again when it comes back.
func TestAHostMovesToAnotherFleetAndBack(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		one, two := newAuthority(t), newAuthority(t)
		move := func(to *pki.Authority) {
			h.stop()
			certify(t, h.cfg, to)
			h.boot()
			h.after(time.Minute)
		}
		move(one)
		h.apply(webOf("busybox", ""))
		h.apply(strings.ReplaceAll(webOf("busybox", ""), "name: web}\nspec", oldWeb))
		h.after(time.Second)
		before := h.running()
		move(two)
		h.apply(webOf("busybox", ""))
		h.after(time.Minute)
		move(one)
		h.daemonSet("web")
		h.daemonSet("old")
		now := h.running()
		if len(before) != 2 || len(now) != 2 || !slices.ContainsFunc(before, func(c runtime.ContainerStatus) bool { return c.ID == now[0].ID }) ||
			!slices.ContainsFunc(before, func(c runtime.ContainerStatus) bool { return c.ID == now[1].ID }) {
			t.Errorf("running are %v, before %v", now, before)
		}
	})
}

// What is not wanted in the new fleet runs on, also after the host has lost its power, and ends by an order.
func TestAPodOfAnotherFleetIsDeleted(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.stop()
		certify(t, h.cfg, newAuthority(t))
		h.boot()
		h.apply(webOf("busybox", ""))
		h.after(time.Second)
		h.stop()
		certify(t, h.cfg, newAuthority(t))
		h.fake = runtimetest.NewFake()
		h.boot()
		h.after(time.Minute)
		if len(h.running()) != 1 {
			t.Fatal("the pod was to run on")
		}
		if err := h.delete(pods.Resource, "default", h.onlyPod().Name); err != nil {
			t.Fatal(err)
		}
		h.after(time.Minute)
		if len(h.running()) != 0 || len(h.pods()) != 0 {
			t.Errorf("%d containers run, %d pods are left", len(h.running()), len(h.pods()))
		}
	})
}

// A slip in cluster.name, on all hosts, changes nothing; who means it says picket leave first.
func TestAnotherClusterNameStopsNothing(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		restart := func(h *fleetHost, name string) {
			h.kill()
			h.cfg.Cluster.Name = name
			h.boot()
		}
		for _, name := range []string{"default", "picket"} {
			for _, h := range f.hosts {
				restart(h, name)
			}
			f.within(time.Minute, "the fleet is whole", func() bool {
				return f.allReady() && f.everywhere(func(h *fleetHost) bool { return len(h.running()) == 1 && h.webReady(3, 3) })
			})
			if told := f.hosts[0].eventsOf("FleetNameChanged"); (len(told) == 1) != (name == "default") {
				t.Errorf("with the name %s told is %q", name, told)
			}
		}
		leaver := f.hosts[2]
		if err := leaver.do(func() error { leaver.loop.hosts.Leaving = true; leaver.loop.hosts.UpdateRemoved(); return nil }); err != nil {
			t.Fatal(err)
		}
		leaver.after(time.Minute)
		restart(leaver, "test")
		if _, ok := leaver.loop.Cache.Get(objects.ResourceDaemonSets, "default", "web"); ok || leaver.loop.Fleet.Settings.Name != "test" {
			t.Error("a host that left is in its old fleet still")
		}
	})
}

// A host by itself takes what was applied to it into its first fleet, but for what the fleet has by the same name.
func TestAHostByItselfJoinsAFleet(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		f.hosts[0].apply(webOf("busybox:fleet", ""))
		h := f.prepare("host-02", true)
		certify(t, h.cfg, nil)
		h.testHost.boot()
		old := strings.ReplaceAll(webOf("busybox:old", ""), "name: web}\nspec", oldWeb)
		h.apply(old)
		if err := h.delete(objects.ResourceDaemonSets, "default", "old"); err != nil {
			t.Fatal(err)
		}
		h.after(time.Minute)
		h.apply(old)
		h.apply(webOf("busybox:1", ""))
		h.apply(webOf("busybox:2", "")) // a higher generation than the fleet's
		h.after(time.Minute)
		ran := h.running()
		h.stop()

		h.certify(true)
		f.hosts = append(f.hosts, h)
		h.boot()
		f.within(2*time.Minute, "both hosts run both", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				var images []string
				for _, p := range h.pods() {
					if p.Spec.NodeName == h.cfg.Node.Name {
						images = append(images, p.Spec.Containers[0].Image)
					}
				}
				slices.Sort(images)
				return slices.Equal(images, []string{"busybox:fleet", "busybox:old"}) && len(h.running()) == 2
			})
		})
		if !slices.ContainsFunc(h.running(), func(c runtime.ContainerStatus) bool { return c.ID == ran[0].ID || c.ID == ran[1].ID }) {
			t.Error("the pod that both want was replaced")
		}
	})
}

// A host that may not write for the fleet keeps what it had by itself until it may.
func TestAHostByItselfBecomesPlain(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.prepare("plain", false)
		certify(t, h.cfg, nil)
		h.testHost.boot()
		h.apply(webOf("busybox", ""))
		h.after(time.Minute)
		h.stop()
		f.hosts = append(f.hosts, h)
		for _, door := range []bool{false, true} {
			h.certify(door)
			h.boot()
			time.Sleep(time.Minute)
			if _, known := f.hosts[0].loop.Cache.Get(objects.ResourceDaemonSets, "default", "web"); known != door || len(h.running()) != 1 {
				t.Errorf("door %t: the fleet knows web: %t, %d containers run", door, known, len(h.running()))
			}
			if told := h.eventsOf("NotTakenAlong"); (len(told) == 0) != door {
				t.Errorf("door %t: told is %q", door, told)
			}
			h.kill()
		}
	})
}

// A host that leaves ends also the pods of DaemonSets that nobody has told it about: picket leave waits for all of them.
func TestAHostThatLeavesEndsWhatItDoesNotKnow(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox", ""))
		h.after(time.Second)
		h.stop()
		if err := os.Remove(filepath.Join(h.dir, "state.db")); err != nil {
			t.Fatal(err)
		}
		h.boot()
		h.after(time.Minute)
		if len(h.running()) != 1 {
			t.Fatal("a pod of an unknown DaemonSet was to run on")
		}
		if err := h.do(func() error { h.loop.hosts.Leaving = true; h.loop.hosts.UpdateRemoved(); return nil }); err != nil {
			t.Fatal(err)
		}
		h.after(time.Minute)
		if len(h.running()) != 0 || h.podRecords() != 0 {
			t.Errorf("%d containers run, %d pods are left", len(h.running()), h.podRecords())
		}
	})
}
