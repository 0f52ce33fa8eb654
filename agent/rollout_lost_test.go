package agent

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/signer"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// A host that was lost before the apply, or dies without having heard of it, is gone on without, and updates itself when it returns.
func TestUpdateGoesOnWithoutALostHost(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		f.hosts[1].kill()
		f.hosts[0].apply(webOf("busybox:2", ""))
		took, _ := f.rollsOut(20*time.Second, "busybox:2", 1)
		t.Logf("two hosts without the third: %s", took)
		if n := len(f.hosts[2].exclusions()); n != 1 {
			t.Errorf("%d exclusions", n)
		}
		f.hosts[1].boot()
		f.rollsOut(20*time.Second, "busybox:2", 1)
		f.within(2*signer.ResignEvery, "no exclusion is left, also none that comes from another host", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return len(h.exclusions()) == 0 })
		})
		f.hosts[2].apply(webOf("busybox:3", ""))
		f.rollsOut(20*time.Second, "busybox:3", 1)
	})
}

// A change of a ConfigMap that restarts the pods goes on without a host that was lost before it, too, and the host restarts its pod when it
// returns.
func TestAConfigChangeGoesOnWithoutALostHost(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWebWithSettings(3, "")
		before := map[types.UID]bool{}
		for _, h := range f.hosts {
			before[h.ownPod().UID] = true
		}
		restarted := func() bool {
			return f.everywhere(func(h *fleetHost) bool { return len(h.running()) == 1 && !before[h.ownPod().UID] && h.own().Available })
		}
		f.hosts[2].kill()
		time.Sleep(time.Minute)
		f.hosts[0].apply(settings("2"))
		f.within(20*time.Second, "the others restart it", restarted)
		f.hosts[2].boot()
		f.within(20*time.Second, "all have restarted it", restarted)
	})
}

// exclusions are those in a host's store.
func (h *fleetHost) exclusions() (list []string) {
	for _, o := range h.loop.Store.All() {
		if _, _, ok := objects.ParseExclusionKey(o.Key); ok {
			list = append(list, o.Key)
		}
	}
	return list
}

// An exclusion of an older version, of a host whose entry is above it, or of one that was deleted, means nothing any more.
func TestVoidExclusions(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.runWeb(2)
		h := f.hosts[0]
		key := "DaemonSet/default/web"
		now, _ := h.loop.Store.Get(key)
		c := daemonset.Common{Generation: now.Version.Generation, Hash: now.Version.Hash}
		standing, _ := h.loop.Fleet.Roster.Standing("host-02")
		of := func(ds types.NamespacedName, node string, entry uint64) cluster.Object {
			w := objects.NewExclusion(c, entry, 0).Write(ds, node)
			return cluster.Object{Key: w.Key, Version: *w.Version}
		}
		for name, c := range map[string]struct {
			o    cluster.Object
			want bool
		}{
			"of now":            {of(web, "host-02", standing.Entry), false},
			"of a host's past":  {of(web, "host-02", standing.Entry-1), true},
			"of a host to come": {of(web, "host-03", 1), false},
			"of another kind":   {now, false},
			"of an unknown set": {of(types.NamespacedName{Namespace: "default", Name: "db"}, "host-02", standing.Entry), false},
		} {
			if got := h.loop.Fleet.IsObsolete(c.o); got != c.want {
				t.Errorf("%s: void %t", name, got)
			}
		}
		before := of(web, "host-02", standing.Entry)
		h.apply(webOf("busybox:2", ""))
		if !h.loop.Fleet.IsObsolete(before) {
			t.Error("one of the version before is not void")
		}
		now, _ = h.loop.Store.Get(key)
		c = daemonset.Common{Generation: now.Version.Generation, Hash: now.Version.Hash}
		present := of(web, "host-02", standing.Entry)
		if h.loop.Fleet.IsObsolete(present) {
			t.Error("one of the present version is void")
		}
		if err := h.delete(nodes.Resource, "", "host-02"); err != nil {
			t.Fatal(err)
		}
		if !h.loop.Fleet.IsObsolete(present) {
			t.Error("one of a host that was deleted is not void")
		}
	})
}

// A host that dies in its turn holds the update, within the budget, and is named with what gives it up; when it returns all goes on.
func TestAHostThatDiesInItsTurnHoldsTheUpdate(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		slow := strings.Replace(webOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 5\n", 1)
		f.hosts[2].apply(slow)
		f.within(time.Minute, "host-01 updates", func() bool { return f.hosts[0].own().Updating })
		time.Sleep(time.Second)
		f.hosts[0].kill()
		time.Sleep(time.Minute)
		if f.hosts[1].runs("busybox:2") || f.hosts[2].runs("busybox:2") {
			t.Fatal("the update went on")
		}
		if why := f.hosts[1].own().Reason; !strings.Contains(why, "host-01") || !strings.Contains(why, "picket delete node") {
			t.Errorf("it says %q", why)
		}
		f.hosts[0].boot()
		f.rollsOut(time.Minute, "busybox:2", 1)
	})
}

// A host that dies in its turn takes one place in the budget, and no more, also after a restart and a join. The host that joined cannot take
// part in the next update, because the dead host does not know it. It lets the others pass, and follows when the dead host is removed.
func TestAnUpdateEndsBesideADeadHost(t *testing.T) {
	longtest.SkipIfShort(t)
	withFleet(t, 4, func(t *testing.T, f *testFleet) {
		slow := func(image string) string {
			return strings.Replace(webUpdating(image, "2", ""), "spec:\n", "spec:\n  minReadySeconds: 30\n", 1)
		}
		f.raise()
		f.runWeb(4)
		dead, restarted, door := f.hosts[0], f.hosts[2], f.hosts[3]
		door.apply(slow("busybox:2"))
		f.within(time.Minute, "the others know that host-01 updates", func() bool {
			return dead.runs("busybox:2") && f.everywhere(func(h *fleetHost) bool { return h == dead || h.knowsUpdating("host-01") })
		})
		dead.kill()
		restarted.kill()
		restarted.cfg.Cluster.Join = []string{door.machine.Addr().String() + ":9745"}
		restarted.boot()
		joined := f.prepare("host-00", true) // the first in the order of turns
		joined.cfg.Cluster.Join = restarted.cfg.Cluster.Join
		f.hosts = append(f.hosts, joined)
		joined.boot()
		f.rollsOut(5*time.Minute, "busybox:2", 1)

		door.apply(slow("busybox:3"))
		f.within(5*time.Minute, "the hosts that host-01 knows are updated", func() bool {
			if now := f.updating(); len(now) > 1 {
				t.Fatalf("%v update beside the dead host", now)
			}
			return f.everywhere(func(h *fleetHost) bool { return h == joined || h.runs("busybox:3") && h.own().Available })
		})
		if own := joined.own(); !joined.runs("busybox:2") || !strings.Contains(own.Reason, "waiting for host-01, which is unreachable") {
			t.Errorf("the host that joined reports %+v", own)
		}
		f.within(time.Minute, "picket why names the dead host", func() bool {
			why, err := (&backend{loop: door.loop}).Why(t.Context(), web)
			return err == nil && strings.HasPrefix(why.Rollout.Command, "picket delete node host-01  #")
		})
		if err := door.delete(nodes.Resource, "", "host-01"); err != nil {
			t.Fatal(err)
		}
		f.rollsOut(5*time.Minute, "busybox:3", 1)
	})
}

// Hosts join while no update is pending, and one of them dies. With Count it is not excluded, so all hosts must recognize its last view.
func TestAnUpdateEndsBesideACountedHost(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		const count = "picket.io/unreachable: Count"
		f.raise()
		f.hosts[0].apply(webUpdating("busybox:1", "3", count))
		f.rollsOut(time.Minute, "busybox:1", 2)
		for _, name := range []string{"host-03", "host-04"} {
			joined := f.prepare(name, true)
			f.hosts = append(f.hosts, joined)
			joined.boot()
			time.Sleep(time.Minute)
		}
		f.hosts[2].kill()
		time.Sleep(time.Minute)
		f.hosts[0].apply(webUpdating("busybox:2", "3", count))
		f.within(5*time.Minute, "the live hosts are updated", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.runs("busybox:2") })
		})
	})
}

// A host that first receives a DaemonSet with a raised entry cannot rule out a lost disk. The acknowledgments of its peers settle that
// without an update.
func TestAnIdleHostIsConfirmed(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.raise()
		h := f.hosts[1]
		if err := h.do(h.loop.Fleet.BumpEntry); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		f.runWeb(3)
		f.within(time.Minute, "host-02 is confirmed", func() (confirmed bool) {
			_ = h.do(func() error {
				acked := h.loop.specs.Entries[web].Acknowledged
				confirmed = acked.Entry > 1 && !acked.Unconfirmed
				return nil
			})
			return confirmed
		})
	})
}

// knowsUpdating reports whether the last status that this host has of another host says that it is in its turn.
func (h *fleetHost) knowsUpdating(node string) bool {
	sent, _ := h.loop.Fleet.Statuses.Get(node, web.String())
	status, err := daemonset.DecodeStatus(sent.Body)
	return err == nil && status.Updating
}

// A host that stays away holds an update no longer than cluster.ReapAfter, whether it died in its turn or is waited for with Count.
func TestReapedHostHoldsNoUpdate(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, lose := range map[string]func(f *testFleet){
		"lost in its turn": func(f *testFleet) {
			f.hosts[2].apply(strings.Replace(webOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 5\n", 1))
			f.within(time.Minute, "host-01 updates", func() bool { return f.hosts[0].own().Updating && f.statusesArrived() })
			f.hosts[0].kill()
		},
		"lost before, and Count": func(f *testFleet) {
			f.hosts[0].kill()
			time.Sleep(time.Minute)
			f.hosts[2].apply(strings.Replace(webOf("busybox:2", ""), "{name: web}", "{name: web, annotations: {picket.io/unreachable: Count}}", 1))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, 3, func(t *testing.T, f *testFleet) {
				for _, h := range f.hosts {
					h.kill()
					h.cfg.Cluster.ReapAfter = time.Hour
					h.boot()
				}
				f.runWeb(3)
				lose(f)
				time.Sleep(50 * time.Minute)
				if f.hosts[1].runs("busybox:2") || f.hosts[2].runs("busybox:2") {
					t.Fatal("the update went on without it")
				}
				f.within(20*time.Minute, "the update goes on without it", func() bool { return f.hosts[1].runs("busybox:2") && f.hosts[2].runs("busybox:2") })
				f.hosts[0].boot()
				f.rollsOut(time.Minute, "busybox:2", 1)
			})
		})
	}
}

// After a power cut in the middle of an update, one host stays dead, and nobody knows any more whether it was in its turn: all wait for it,
// and it is said which command gives it up.
func TestAPowerCutInAnUpdate(t *testing.T) {
	withFleet(t, 4, func(t *testing.T, f *testFleet) {
		f.runWeb(4)
		f.hosts[2].apply(strings.Replace(webOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 5\n", 1))
		f.within(time.Minute, "host-01 updates", func() bool { return f.hosts[0].own().Updating })
		for _, h := range f.hosts {
			h.kill()
		}
		for _, h := range f.hosts[:3] {
			h.boot()
		}
		time.Sleep(time.Minute)
		if why := f.hosts[1].own().Reason; !strings.Contains(why, "picket delete node") {
			t.Errorf("it says %q", why)
		}
		why, err := (&backend{loop: f.hosts[1].loop}).Why(t.Context(), web)
		if err != nil || !strings.HasPrefix(why.Rollout.Command, "picket delete node host-04  #") {
			t.Fatalf("%v: %+v", err, why.Rollout)
		}
		if err := f.hosts[1].delete(nodes.Resource, "", "host-04"); err != nil {
			t.Fatal(err)
		}
		f.rollsOut(time.Minute, "busybox:2", 1)
	})
}

func TestGivingUpAHostThatDiedInItsTurn(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		f.hosts[2].apply(strings.Replace(webOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 5\n", 1))
		f.within(time.Minute, "host-01 updates", func() bool { return f.hosts[0].own().Updating && f.statusesArrived() })
		f.hosts[0].kill()
		time.Sleep(20 * time.Second)
		if err := f.hosts[1].delete(nodes.Resource, "", "host-01"); err != nil {
			t.Fatal(err)
		}
		f.rollsOut(time.Minute, "busybox:2", 1)
	})
}

// A host whose containerd does not answer when its agent starts decides nothing: the others go on without it, and it updates itself
// when it can.
func TestUpdateGoesOnWithoutAHelplessHost(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		f.hosts[1].fake.SetDown(true)
		f.hosts[1].kill()
		f.hosts[1].boot()
		f.hosts[0].apply(webOf("busybox:2", ""))
		f.within(20*time.Second, "the others run it", func() bool { return f.hosts[0].runs("busybox:2") && f.hosts[2].runs("busybox:2") })
		if !f.hosts[1].runs("busybox:1") {
			t.Error("the host without containerd did something")
		}
		f.hosts[1].fake.SetDown(false)
		f.rollsOut(time.Minute, "busybox:2", 1)
	})
}

// A host that is heard, and cannot keep a record of its pods, say, is named as what the update waits for.
func TestAHostThatIsHeardAndDecidesNothing(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		last := f.hosts[2]
		_ = last.do(func() error {
			last.loop.localPods.Strays["stray"], last.loop.localPods.Pods.Records.Dir = last.fake.List(), "/dev/null"
			return nil
		})
		f.hosts[0].apply(webOf("busybox:2", ""))
		f.within(time.Minute, "it is named", func() bool {
			return slices.ContainsFunc(f.hosts[1].daemonSet("web").Status.Conditions, func(c appsv1.DaemonSetCondition) bool {
				return c.Reason == daemonset.BlockedByLateHost && strings.Contains(c.Message, "host-03")
			})
		})
		_ = last.do(func() error {
			last.loop.localPods.Pods.Records.Dir = last.cfg.data().podsDir()
			delete(last.loop.localPods.Strays, "stray")
			return nil
		})
		f.rollsOut(time.Minute, "busybox:2", 1)
	})
}

// A host returns that the update goes on without, and cannot raise its entry, or decides nothing at all. All wait for it, but not for
// long: then it is one that holds the update within the budget, and is named.
func TestAHostThatReturnsAndCannotSaySo(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, c := range map[string]struct {
		hold, release func(h *fleetHost)
		updates       bool // though it is held
	}{
		"it cannot raise its entry": {
			func(h *fleetHost) { h.loop.rollout.LastBump = time.Now().Add(time.Hour) }, func(*fleetHost) {}, true,
		},
		"it decides nothing": { // a pod that it cannot keep a record of
			func(h *fleetHost) {
				h.loop.localPods.Strays["stray"], h.loop.localPods.Pods.Records.Dir = h.fake.List(), "/dev/null"
			},
			func(h *fleetHost) {
				h.loop.localPods.Pods.Records.Dir = h.cfg.data().podsDir()
				delete(h.loop.localPods.Strays, "stray")
			}, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, 5, func(t *testing.T, f *testFleet) {
				f.runWeb(5)
				last := f.hosts[4]
				last.kill()
				f.hosts[0].apply(strings.Replace(webUpdating("busybox:2", "2", ""), "spec:\n", "spec:\n  minReadySeconds: 10\n", 1))
				f.within(time.Minute, "two hosts update", func() bool { return len(f.updating()) == 2 })
				last.boot()
				_ = last.do(func() error { c.hold(last); return nil })
				named, most := false, 0
				f.within(2*time.Minute, "the others run it", func() bool {
					named = named || strings.Contains(f.hosts[3].own().Reason, "waiting for host-05, which can no longer be skipped")
					most = max(most, len(f.updating()))
					return !slices.ContainsFunc(f.hosts[:4], func(h *fleetHost) bool { return !h.runs("busybox:2") || !h.own().Available })
				})
				if !named || most > 2 {
					t.Errorf("it is named: %t; %d updated at a time", named, most)
				}
				if !c.updates && !last.runs("busybox:1") {
					t.Error("it did something")
				}
				_ = last.do(func() error { c.release(last); return nil })
				f.rollsOut(time.Minute, "busybox:2", 2)
			})
		})
	}
}

// A host whose disk is full cannot make the next pod, and is able to say so. It says it no less for having said it before in a life of
// the agent that could not write that down: all agree about it anew before it starts.
func TestAHostWithAFullDiskStandsAside(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		first := f.hosts[0]
		first.fake.SetFail("image busybox:2", errors.New("no space left on device"))
		first.fillDisk()
		f.hosts[1].apply(webOf("busybox:2", ""))
		f.within(time.Minute, "the others run it", func() bool { return f.hosts[1].runs("busybox:2") && f.hosts[2].runs("busybox:2") })
		if own := first.own(); !own.Aside || !first.runs("busybox:1") {
			t.Errorf("it says %+v", own)
		}
		entry := func() uint64 { s, _ := first.loop.Fleet.Roster.Standing("host-01"); return s.Entry }
		first.fake.SetFail("image busybox:2", nil)
		time.Sleep(5 * time.Minute)
		if !first.runs("busybox:1") {
			t.Error("it has taken its pod down, and could not write that down")
		}
		before := entry()
		first.kill()
		first.boot()
		f.rollsOut(time.Minute, "busybox:2", 1)
		if entry() == before {
			t.Error("its entry was not raised")
		}
	})
}

// A host whose disk fills up in its turn is able to say how that ends.
func TestADiskThatFillsUpInATurn(t *testing.T) {
	for name, fails := range map[string]error{"well": nil, "badly": errors.New("no space left on device")} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, 3, func(t *testing.T, f *testFleet) {
				f.runWeb(3)
				first := f.hosts[0]
				first.fake.SetFail("start web", fails)
				f.hosts[2].apply(strings.Replace(webUpdating("busybox:2", "1", `picket.io/progress-deadline: "30"`), "spec:\n", "spec:\n  minReadySeconds: 5\n", 1))
				f.within(time.Minute, "host-01 updates", func() bool { return first.own().Updating })
				first.fillDisk()
				if fails == nil {
					f.rollsOut(time.Minute, "busybox:2", 1)
					return
				}
				f.within(time.Minute, "the others know that it is stuck", func() bool { return f.hosts[1].own().Code == daemonset.CodeHalted })
			})
		})
	}
}

// A host whose disk fails after its next pod was prepared cannot begin its turn. The others go on, and it follows when it can.
func TestADiskThatFailsBeforeATurn(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, fail := range map[string]func(h *fleetHost) (mend func()){
		"state": func(h *fleetHost) func() {
			db := h.loop.State.DB
			h.fillDisk()
			return func() { _ = h.do(func() error { h.loop.State.DB = db; return nil }) }
		},
		"record": func(h *fleetHost) func() {
			inTheWay := filepath.Join(h.cfg.data().podsDir(), string(h.ownPod().UID)+".json.new")
			if err := os.Mkdir(inTheWay, 0o700); err != nil {
				h.t.Fatal(err)
			}
			return func() { _ = os.Remove(inTheWay) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, 3, func(t *testing.T, f *testFleet) {
				f.runWeb(3)
				second := f.hosts[1]
				f.hosts[2].apply(strings.Replace(webOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 5\n", 1))
				f.within(time.Minute, "host-02 waits for its turn", func() (prepared bool) {
					_ = second.do(func() error {
						prepared = slices.ContainsFunc(second.loop.localPods.Pods.Observed(web).Warm, func(w daemonset.Warm) bool { return w.Prepared && !w.ImagesOnly })
						return nil
					})
					return prepared && f.hosts[0].own().Updating
				})
				mend := fail(second)
				f.within(time.Minute, "the others run it", func() bool {
					return f.hosts[0].runs("busybox:2") && f.hosts[2].runs("busybox:2") && f.hosts[2].own().Available
				})
				if own := second.own(); !own.Aside || own.Updating || !second.runs("busybox:1") {
					t.Errorf("it says %+v", own)
				}
				time.Sleep(10 * time.Minute)
				mend()
				f.rollsOut(2*specs.RetryStartAfter, "busybox:2", 1)
			})
		})
	}
}

// fillDisk keeps what the planner remembers from being written, as long as the agent runs.
func (h *fleetHost) fillDisk() {
	h.t.Helper()
	none, err := bbolt.Open(filepath.Join(h.t.TempDir(), "none"), 0o600, &bbolt.Options{NoSync: true})
	if err == nil {
		err = none.Close()
	}
	if err != nil {
		h.t.Fatal(err)
	}
	_ = h.do(func() error { h.loop.State.DB = none; return nil })
}
