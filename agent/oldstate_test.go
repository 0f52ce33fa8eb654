package agent

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/archive"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
)

// complaintOf is the message of one of a host's conditions.
func (h *testHost) complaintOf(kind corev1.NodeConditionType) string {
	return conditionOf(h.node(), kind).Message
}

// A release that noted the authorities at its start alone left states that seem to be another fleet's. They are told by the hosts that
// went along.
func TestStatesOfAnAuthorityThatWasNotNoted(t *testing.T) {
	for name, restartedSince := range map[string]bool{"not restarted since": false, "restarted since": true} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, 2, func(t *testing.T, f *testFleet) {
				one := f.hosts[0]
				one.apply(webOf("busybox", ""))
				f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(2, 2) }) })
				old := one.loop.archive.Owner
				f.changeAuthority(nil)
				ran := one.running()[0].ID
				for _, h := range f.hosts {
					h.kill()
					path := filepath.Join(h.dir, "state.db")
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
				for _, h := range f.hosts {
					h.boot()
				}
				f.within(2*time.Minute, "web is there", func() bool {
					return f.everywhere(func(h *fleetHost) bool {
						return h.webReady(2, 2) && conditionOf(h.nodeOf(one), condition.StateSetAside.Type).Message == ""
					})
				})
				if now := one.running(); len(now) != 1 || now[0].ID != ran {
					t.Errorf("running are %v, before %s", now, ran)
				}
				if left, _ := filepath.Glob(filepath.Join(one.dir, "state.db.of.*")); len(left) > 0 {
					t.Errorf("left is %q", left)
				}
			})
		})
	}
}

func (h *fleetHost) nodeOf(o *fleetHost) *corev1.Node {
	h.t.Helper()
	n, ok := h.loop.Cache.Get(nodes.Resource, "", o.cfg.Node.Name)
	if !ok {
		h.t.Fatalf("%s does not show %s", h.cfg.Node.Name, o.cfg.Node.Name)
	}
	return n.(*corev1.Node)
}

// A host that was down while both authorities were trusted cannot tell its state from that of another fleet. It says what is lost with it and
// takes it back by itself when the old authority is trusted too.
func TestAStateThatWasSetAsideComesBack(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.stop()
		one, two := newAuthority(t), newAuthority(t)
		certify(t, h.cfg, one)
		h.boot()
		h.apply(settings("1") + "---\n" + webWithSettings("busybox", ""))
		h.after(time.Minute)
		if err := h.changeNode(func(n *corev1.Node) { n.Labels["rack"], n.Spec.Unschedulable = "r1", true }); err != nil {
			t.Fatal(err)
		}
		ran := h.running()[0].ID
		h.stop()
		certify(t, h.cfg, two)
		h.boot()
		h.after(time.Minute)
		for _, want := range []string{"DaemonSet/default/web", "Node//host-01", "state.db.of.prod.", filepath.Join(h.cfg.API.PKI, pki.FileCA)} {
			if told := h.complaintOf(condition.StateSetAside.Type); !strings.Contains(told, want) {
				t.Errorf("%s is not in %q", want, told)
			}
		}
		certify(t, h.cfg, two, one)
		h.after(10 * time.Second)
		if told := h.complaintOf(condition.StateSetAside.Type); told != "" {
			t.Error(told)
		}
		h.daemonSet("web")
		if n := h.node(); n.Labels["rack"] != "r1" || !n.Spec.Unschedulable {
			t.Errorf("the host has the labels %v, cordoned is %t", n.Labels, n.Spec.Unschedulable)
		}
		if now := h.running(); len(now) != 1 || now[0].ID != ran {
			t.Errorf("running are %v, before %s", now, ran)
		}
	})
}

// Objects that the fleet has are not lost with a state, nor are those of a fleet that the host left by an order.
func TestAStateThatIsNotMissed(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		sleeper := f.hosts[1]
		f.hosts[0].apply(webOf("busybox", ""))
		f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(2, 2) }) })
		sleeper.kill()
		f.changeAuthority(nil)
		sleeper.certify(true)
		sleeper.boot()
		f.within(time.Minute, "web is there", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(2, 2) }) })
		time.Sleep(2 * time.Minute)
		if told := conditionOf(sleeper.nodeOf(sleeper), condition.StateSetAside.Type).Message; told != "" || len(sleeper.running()) != 1 {
			t.Errorf("%d containers run, told is %q", len(sleeper.running()), told)
		}

		leaver := f.hosts[0]
		leaver.leave()
		certify(t, leaver.cfg, newAuthority(t))
		leaver.testHost.boot()
		leaver.after(time.Minute)
		if told := conditionOf(leaver.nodeOf(leaver), condition.StateSetAside.Type).Message; told != "" || inLoop(leaver.testHost, func() int { return len(leaver.loop.archive.OldStates) }) == 0 {
			t.Errorf("after picket leave: %q", told)
		}
		leaver.stop()
	})
}

// All certificates replaced at once are another fleet's: what the next start would lose is said before.
func TestAnAuthorityThatIsReplacedAtOnce(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.stop()
		one, two := newAuthority(t), newAuthority(t)
		certify(t, h.cfg, one)
		h.boot()
		was := h.loop.archive.Owner
		for _, step := range []struct {
			trusted []*pki.Authority
			told    bool
		}{{[]*pki.Authority{two}, true}, {[]*pki.Authority{two, one}, false}, {[]*pki.Authority{two}, false}} {
			certify(t, h.cfg, step.trusted[0], step.trusted[1:]...)
			h.after(10 * time.Second)
			if told := h.complaintOf(condition.AuthorityReplaced.Type); (told != "") != step.told {
				t.Errorf("trusted are %d: %q", len(step.trusted), told)
			}
		}
		if noted, err := archive.ReadOwner(h.loop.Fleet.DB); err != nil || bytes.Equal(noted.Authorities, was.Authorities) || len(noted.Authorities) != len(was.Authorities) {
			t.Errorf("noted is %x, before %x: %v", noted.Authorities, was.Authorities, err)
		}
	})
}

// A disk that is full while the authority changes does not part the state from the fleet: whose it is is noted when there is room.
func TestAnAuthorityThatChangesOnAFullDisk(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.stop()
		one, two := newAuthority(t), newAuthority(t)
		certify(t, h.cfg, one)
		h.boot()
		h.apply(webOf("busybox", ""))
		db := h.loop.Fleet.DB
		full, err := bbolt.Open(filepath.Join(t.TempDir(), "full"), 0o600, nil)
		if err == nil {
			err = full.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
		use := func(db *bbolt.DB) {
			if err := h.do(func() error { h.loop.Fleet.DB = db; return nil }); err != nil {
				t.Fatal(err)
			}
		}
		use(full)
		for _, step := range [][]*pki.Authority{{one, two}, {two, one}, {two}} {
			certify(t, h.cfg, step[0], step[1:]...)
			h.after(10 * time.Second)
		}
		use(db)
		h.after(10 * time.Second)
		h.stop()
		h.boot()
		h.after(time.Minute)
		h.daemonSet("web")
		if told := h.eventsOf("StateSetAside"); len(told) > 0 {
			t.Errorf("told is %q", told)
		}
	})
}

// A host that lost its certificates is by itself: it says what it does not show, and shows it again with them.
func TestAHostWithoutItsCertificates(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		fleet := newAuthority(t)
		for _, certified := range []bool{true, false, true} {
			h.stop()
			if certified {
				certify(t, h.cfg, fleet)
			} else {
				certify(t, h.cfg, nil)
			}
			h.boot()
			if _, there := h.loop.Cache.Get(objects.ResourceDaemonSets, "default", "web"); !there && certified {
				h.apply(webOf("busybox", ""))
			}
			h.after(time.Minute)
			if told := h.complaintOf(condition.StateSetAside.Type); strings.Contains(told, "restore its cluster.name and its certificates") == certified || len(h.running()) != 1 {
				t.Errorf("certified %t: %d containers run, told is %q", certified, len(h.running()), told)
			}
		}
		if d := h.daemonSet("web"); d.Generation != 1 {
			t.Errorf("web was written anew: %d", d.Generation)
		}
	})
}

func TestAStateThatWasSetAsideIsDamaged(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		path := filepath.Join(h.dir, "state.db.of.picket.0123456789abcdef.20260102T150405.000")
		if err := os.WriteFile(path, bytes.Repeat([]byte("damaged"), 10_000), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, told := range []int{1, 0} { // by the first agent that finds it
			h.stop()
			h.boot()
			h.after(time.Minute)
			left, _ := filepath.Glob(path + "*")
			if events := h.eventsOf("StateDamaged"); len(events) != told || len(left) != 1 || !strings.HasPrefix(left[0], path+".corrupt-") {
				t.Errorf("left is %q, told is %q", left, events)
			}
		}
	})
}
