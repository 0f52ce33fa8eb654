package store

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/archive"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
)

// A release that noted the authorities at its start alone left states that seem to be another fleet's. They are told by the hosts that
// went along.
func TestStatesOfAnAuthorityThatWasNotNoted(t *testing.T) {
	for name, restartedSince := range map[string]bool{"not restarted since": false, "restarted since": true} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
				one := f.Hosts[0]
				one.Apply(agenttest.WebOf("busybox", ""))
				f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(2, 2) }) })
				old := one.Loop.Archive.Owner
				f.ChangeAuthority(nil)
				ran := one.Running()[0].ID
				for _, h := range f.Hosts {
					h.Kill()
					path := filepath.Join(h.Dir, "state.db")
					db, _, err := cluster.OpenDB(path)
					if err == nil {
						err = archive.SaveBinding(db, archive.Owner{}, old)
					}
					if err != nil {
						t.Fatal(err)
					}
					if err = db.Close(); err == nil && restartedSince {
						err = os.Rename(path, old.ArchivePath(path))
					}
					if err != nil {
						t.Fatal(err)
					}
				}
				for _, h := range f.Hosts {
					h.Boot()
				}
				f.Within(2*time.Minute, "web is there", func() bool {
					return f.Everywhere(func(h *agenttest.FleetHost) bool {
						return h.WebReady(2, 2) && agenttest.ConditionOf(nodeOf(h, one), condition.StateSetAside.Type).Message == ""
					})
				})
				if now := one.Running(); len(now) != 1 || now[0].ID != ran {
					t.Errorf("running are %v, before %s", now, ran)
				}
				if left, _ := filepath.Glob(filepath.Join(one.Dir, "state.db.of.*")); len(left) > 0 {
					t.Errorf("left is %q", left)
				}
			})
		})
	}
}

func nodeOf(h *agenttest.FleetHost, o *agenttest.FleetHost) *corev1.Node {
	h.T.Helper()
	n, ok := h.Loop.Cache.Get(nodes.Resource, "", o.Config.Node.Name)
	if !ok {
		h.T.Fatalf("%s does not show %s", h.Config.Node.Name, o.Config.Node.Name)
	}
	return n.(*corev1.Node)
}

// A host that was down while both authorities were trusted cannot tell its state from that of another fleet. It says what is lost with it and
// takes it back by itself when the old authority is trusted too.
func TestAStateThatWasSetAsideComesBack(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Stop()
		one, two := agenttest.NewAuthority(t), agenttest.NewAuthority(t)
		agenttest.Certify(t, h.Config, one)
		h.Boot()
		h.Apply(agenttest.Settings("1") + "---\n" + agenttest.WebWithSettings("busybox", ""))
		h.After(time.Minute)
		if err := h.ChangeNode(func(n *corev1.Node) { n.Labels["rack"], n.Spec.Unschedulable = "r1", true }); err != nil {
			t.Fatal(err)
		}
		ran := h.Running()[0].ID
		h.Stop()
		agenttest.Certify(t, h.Config, two)
		h.Boot()
		h.After(time.Minute)
		for _, want := range []string{"DaemonSet/default/web", "Node//host-01", "state.db.of.prod.", filepath.Join(h.Config.API.PKI, pki.FileCA)} {
			if told := h.ComplaintOf(condition.StateSetAside.Type); !strings.Contains(told, want) {
				t.Errorf("%s is not in %q", want, told)
			}
		}
		agenttest.Certify(t, h.Config, two, one)
		h.After(10 * time.Second)
		if told := h.ComplaintOf(condition.StateSetAside.Type); told != "" {
			t.Error(told)
		}
		h.DaemonSet("web")
		if n := h.Node(); n.Labels["rack"] != "r1" || !n.Spec.Unschedulable {
			t.Errorf("the host has the labels %v, cordoned is %t", n.Labels, n.Spec.Unschedulable)
		}
		if now := h.Running(); len(now) != 1 || now[0].ID != ran {
			t.Errorf("running are %v, before %s", now, ran)
		}
	})
}

// Objects that the fleet has are not lost with a state, nor are those of a fleet that the host left by an order.
func TestAStateThatIsNotMissed(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		sleeper := f.Hosts[1]
		f.Hosts[0].Apply(agenttest.WebOf("busybox", ""))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(2, 2) }) })
		sleeper.Kill()
		f.ChangeAuthority(nil)
		sleeper.Certify(true)
		sleeper.Boot()
		f.Within(time.Minute, "web is there", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(2, 2) }) })
		time.Sleep(2 * time.Minute)
		if told := agenttest.ConditionOf(nodeOf(sleeper, sleeper), condition.StateSetAside.Type).Message; told != "" || len(sleeper.Running()) != 1 {
			t.Errorf("%d containers run, told is %q", len(sleeper.Running()), told)
		}

		leaver := f.Hosts[0]
		leaver.Leave()
		agenttest.Certify(t, leaver.Config, agenttest.NewAuthority(t))
		leaver.Host.Boot()
		leaver.After(time.Minute)
		if told := agenttest.ConditionOf(nodeOf(leaver, leaver), condition.StateSetAside.Type).Message; told != "" || agenttest.InLoop(leaver.Host, func() int { return len(leaver.Loop.Archive.OldStates) }) == 0 {
			t.Errorf("after picket leave: %q", told)
		}
		leaver.Stop()
	})
}

// All certificates replaced at once are another fleet's: what the next start would lose is said before.
func TestAnAuthorityThatIsReplacedAtOnce(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Stop()
		one, two := agenttest.NewAuthority(t), agenttest.NewAuthority(t)
		agenttest.Certify(t, h.Config, one)
		h.Boot()
		was := h.Loop.Archive.Owner
		for _, step := range []struct {
			trusted []*pki.Authority
			told    bool
		}{{[]*pki.Authority{two}, true}, {[]*pki.Authority{two, one}, false}, {[]*pki.Authority{two}, false}} {
			agenttest.Certify(t, h.Config, step.trusted[0], step.trusted[1:]...)
			h.After(10 * time.Second)
			if told := h.ComplaintOf(condition.AuthorityReplaced.Type); (told != "") != step.told {
				t.Errorf("trusted are %d: %q", len(step.trusted), told)
			}
		}
		if noted, err := archive.ReadOwner(h.Loop.Fleet.DB); err != nil || bytes.Equal(noted.Authorities, was.Authorities) || len(noted.Authorities) != len(was.Authorities) {
			t.Errorf("noted is %x, before %x: %v", noted.Authorities, was.Authorities, err)
		}
	})
}

// A disk that is full while the authority changes does not part the state from the fleet: whose it is is noted when there is room.
func TestAnAuthorityThatChangesOnAFullDisk(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Stop()
		one, two := agenttest.NewAuthority(t), agenttest.NewAuthority(t)
		agenttest.Certify(t, h.Config, one)
		h.Boot()
		h.Apply(agenttest.WebOf("busybox", ""))
		db := h.Loop.Fleet.DB
		full, err := bbolt.Open(filepath.Join(t.TempDir(), "full"), 0o600, nil)
		if err == nil {
			err = full.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
		use := func(db *bbolt.DB) {
			if err := h.Do(func() error { h.Loop.Fleet.DB = db; return nil }); err != nil {
				t.Fatal(err)
			}
		}
		use(full)
		for _, step := range [][]*pki.Authority{{one, two}, {two, one}, {two}} {
			agenttest.Certify(t, h.Config, step[0], step[1:]...)
			h.After(10 * time.Second)
		}
		use(db)
		h.After(10 * time.Second)
		h.Stop()
		h.Boot()
		h.After(time.Minute)
		h.DaemonSet("web")
		if told := h.EventsOf("StateSetAside"); len(told) > 0 {
			t.Errorf("told is %q", told)
		}
	})
}

// A host that lost its certificates is by itself: it says what it does not show, and shows it again with them.
func TestAHostWithoutItsCertificates(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		fleet := agenttest.NewAuthority(t)
		for _, certified := range []bool{true, false, true} {
			h.Stop()
			if certified {
				agenttest.Certify(t, h.Config, fleet)
			} else {
				agenttest.Certify(t, h.Config, nil)
			}
			h.Boot()
			if _, there := h.Loop.Cache.Get(objects.ResourceDaemonSets, "default", "web"); !there && certified {
				h.Apply(agenttest.WebOf("busybox", ""))
			}
			h.After(time.Minute)
			if told := h.ComplaintOf(condition.StateSetAside.Type); strings.Contains(told, "restore its cluster.name and its certificates") == certified || len(h.Running()) != 1 {
				t.Errorf("certified %t: %d containers run, told is %q", certified, len(h.Running()), told)
			}
		}
		if d := h.DaemonSet("web"); d.Generation != 1 {
			t.Errorf("web was written anew: %d", d.Generation)
		}
	})
}

func TestAStateThatWasSetAsideIsDamaged(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		path := filepath.Join(h.Dir, "state.db.of.picket.0123456789abcdef.20260102T150405.000")
		if err := os.WriteFile(path, bytes.Repeat([]byte("damaged"), 10_000), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, told := range []int{1, 0} { // by the first agent that finds it
			h.Stop()
			h.Boot()
			h.After(time.Minute)
			left, _ := filepath.Glob(path + "*")
			if events := h.EventsOf("StateDamaged"); len(events) != told || len(left) != 1 || !strings.HasPrefix(left[0], path+".corrupt-") {
				t.Errorf("left is %q, told is %q", left, events)
			}
		}
	})
}
