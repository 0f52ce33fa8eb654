package workload

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/signer"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// A host that was lost before the apply, or dies without having heard of it, is gone on without, and updates itself when it returns.
func TestUpdateGoesOnWithoutALostHost(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		f.Hosts[1].Kill()
		f.Hosts[0].Apply(agenttest.WebOf("busybox:2", ""))
		took, _ := f.RollsOut(20*time.Second, "busybox:2", 1)
		t.Logf("two hosts without the third: %s", took)
		if n := len(exclusions(f.Hosts[2])); n != 1 {
			t.Errorf("%d exclusions", n)
		}
		f.Hosts[1].Boot()
		f.RollsOut(20*time.Second, "busybox:2", 1)
		f.Within(2*signer.ResignEvery, "no exclusion is left, also none that comes from another host", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return len(exclusions(h)) == 0 })
		})
		f.Hosts[2].Apply(agenttest.WebOf("busybox:3", ""))
		f.RollsOut(20*time.Second, "busybox:3", 1)
	})
}

// A change of a ConfigMap that restarts the pods goes on without a host that was lost before it, too, and the host restarts its pod when it
// returns.
func TestAConfigChangeGoesOnWithoutALostHost(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		runWebWithSettings(f, 3, "")
		before := map[types.UID]bool{}
		for _, h := range f.Hosts {
			before[h.OwnPod().UID] = true
		}
		restarted := func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return len(h.Running()) == 1 && !before[h.OwnPod().UID] && h.Own().Available
			})
		}
		f.Hosts[2].Kill()
		time.Sleep(time.Minute)
		f.Hosts[0].Apply(agenttest.Settings("2"))
		f.Within(20*time.Second, "the others restart it", restarted)
		f.Hosts[2].Boot()
		f.Within(20*time.Second, "all have restarted it", restarted)
	})
}

// exclusions are those in a host's store.
func exclusions(h *agenttest.FleetHost) (list []string) {
	for _, o := range h.Loop.Store.All() {
		if _, _, ok := objects.ParseExclusionKey(o.Key); ok {
			list = append(list, o.Key)
		}
	}
	return list
}

// An exclusion of an older version, of a host whose entry is above it, or of one that was deleted, means nothing any more.
func TestVoidExclusions(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(2)
		h := f.Hosts[0]
		key := "DaemonSet/default/web"
		now, _ := h.Loop.Store.Get(key)
		c := daemonset.Common{Generation: now.Version.Generation, Hash: now.Version.Hash}
		standing, _ := h.Loop.Fleet.Roster.Standing("host-02")
		of := func(ds types.NamespacedName, node string, entry uint64) cluster.Object {
			w := objects.NewExclusion(c, entry, 0).Write(ds, node)
			return cluster.Object{Key: w.Key, Version: *w.Version, Time: time.Now()}
		}
		for name, c := range map[string]struct {
			o    cluster.Object
			want bool
		}{
			"of now":            {of(agenttest.Web, "host-02", standing.Entry), false},
			"of a host's past":  {of(agenttest.Web, "host-02", standing.Entry-1), true},
			"of a host to come": {of(agenttest.Web, "host-03", 1), false},
			"of another kind":   {now, false},
			"of an unknown set": {of(types.NamespacedName{Namespace: "default", Name: "db"}, "host-02", standing.Entry), false},
		} {
			if got := h.Loop.Fleet.IsObsolete(c.o); got != c.want {
				t.Errorf("%s: void %t", name, got)
			}
		}
		before := of(agenttest.Web, "host-02", standing.Entry)
		h.Apply(agenttest.WebOf("busybox:2", ""))
		if !h.Loop.Fleet.IsObsolete(before) {
			t.Error("one of the version before is not void")
		}
		now, _ = h.Loop.Store.Get(key)
		c = daemonset.Common{Generation: now.Version.Generation, Hash: now.Version.Hash}
		present := of(agenttest.Web, "host-02", standing.Entry)
		if h.Loop.Fleet.IsObsolete(present) {
			t.Error("one of the present version is void")
		}
		if err := h.Delete(nodes.Resource, "", "host-02"); err != nil {
			t.Fatal(err)
		}
		if !h.Loop.Fleet.IsObsolete(present) {
			t.Error("one of a host that was deleted is not void")
		}
	})
}

// A host that dies in its turn holds the update, within the budget, and is named with what gives it up; when it returns all goes on.
func TestAHostThatDiesInItsTurnHoldsTheUpdate(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		slow := strings.Replace(agenttest.WebOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 5\n", 1)
		f.Hosts[2].Apply(slow)
		f.Within(time.Minute, "host-01 updates", func() bool { return f.Hosts[0].Own().Updating })
		time.Sleep(time.Second)
		f.Hosts[0].Kill()
		time.Sleep(time.Minute)
		if f.Hosts[1].Runs("busybox:2") || f.Hosts[2].Runs("busybox:2") {
			t.Fatal("the update went on")
		}
		if why := f.Hosts[1].Own().Reason; !strings.Contains(why, "host-01") || !strings.Contains(why, "picket delete node") {
			t.Errorf("it says %q", why)
		}
		f.Hosts[0].Boot()
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

// A host that dies in its turn takes one place in the budget, and no more, also after a restart and a join. The host that joined cannot take
// part in the next update, because the dead host does not know it. It lets the others pass, and follows when the dead host is removed.
func TestAnUpdateEndsBesideADeadHost(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 4, func(t *testing.T, f *agenttest.Fleet) {
		slow := func(image string) string {
			return strings.Replace(agenttest.WebUpdating(image, "2", ""), "spec:\n", "spec:\n  minReadySeconds: 30\n", 1)
		}
		f.RunWeb(4)
		dead, restarted, door := f.Hosts[0], f.Hosts[2], f.Hosts[3]
		door.Apply(slow("busybox:2"))
		f.Within(time.Minute, "the others know that host-01 updates", func() bool {
			return dead.Runs("busybox:2") && f.Everywhere(func(h *agenttest.FleetHost) bool { return h == dead || knowsUpdating(h, "host-01") })
		})
		dead.Kill()
		restarted.Kill()
		restarted.Config.Cluster.Join = []string{door.Machine.Addr().String() + ":9745"}
		restarted.Boot()
		joined := f.Prepare("host-00", true) // the first in the order of turns
		joined.Config.Cluster.Join = restarted.Config.Cluster.Join
		f.Hosts = append(f.Hosts, joined)
		joined.Boot()
		f.RollsOut(5*time.Minute, "busybox:2", 1)

		door.Apply(slow("busybox:3"))
		f.Within(5*time.Minute, "the hosts that host-01 knows are updated", func() bool {
			if now := f.Updating(); len(now) > 1 {
				t.Fatalf("%v update beside the dead host", now)
			}
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h == joined || h.Runs("busybox:3") && h.Own().Available })
		})
		if own := joined.Own(); !joined.Runs("busybox:2") || !strings.Contains(own.Reason, "waiting for host-01, which is unreachable") {
			t.Errorf("the host that joined reports %+v", own)
		}
		f.Within(time.Minute, "picket why names the dead host", func() bool {
			why, err := (&agent.Backend{Loop: door.Loop}).Why(t.Context(), agenttest.Web)
			return err == nil && strings.HasPrefix(why.Rollout.Command, "picket delete node host-01  #")
		})
		if err := door.Delete(nodes.Resource, "", "host-01"); err != nil {
			t.Fatal(err)
		}
		f.RollsOut(5*time.Minute, "busybox:3", 1)
	})
}

// Hosts join while no update is pending, and one of them dies. With Count it is not excluded, so all hosts must recognize its last view.
func TestAnUpdateEndsBesideACountedHost(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		const count = "picket.io/unreachable: Count"
		f.Hosts[0].Apply(agenttest.WebUpdating("busybox:1", "3", count))
		f.RollsOut(time.Minute, "busybox:1", 2)
		for _, name := range []string{"host-03", "host-04"} {
			joined := f.Prepare(name, true)
			f.Hosts = append(f.Hosts, joined)
			joined.Boot()
			time.Sleep(time.Minute)
		}
		f.Hosts[2].Kill()
		time.Sleep(time.Minute)
		f.Hosts[0].Apply(agenttest.WebUpdating("busybox:2", "3", count))
		f.Within(5*time.Minute, "the live hosts are updated", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.Runs("busybox:2") })
		})
	})
}

// A host that first receives a DaemonSet with a raised entry cannot rule out a lost disk. The acknowledgments of its peers settle that
// without an update.
func TestAnIdleHostIsConfirmed(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[1]
		if err := h.Do(h.Loop.Fleet.BumpEntry); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		f.RunWeb(3)
		f.Within(time.Minute, "host-02 is confirmed", func() (confirmed bool) {
			_ = h.Do(func() error {
				acked := h.Loop.Specs.Entries[agenttest.Web].Acknowledged
				confirmed = acked.Entry > 1 && !acked.Unconfirmed
				return nil
			})
			return confirmed
		})
	})
}

// knowsUpdating reports whether the last status that this host has of another host says that it is in its turn.
func knowsUpdating(h *agenttest.FleetHost, node string) bool {
	sent, _ := h.Loop.Fleet.Statuses.Get(node, agenttest.Web.String())
	status, err := daemonset.DecodeStatus(sent.Body)
	return err == nil && status.Updating
}

// A host that stays away holds an update no longer than cluster.ReapAfter, whether it died in its turn or is waited for with Count.
func TestReapedHostHoldsNoUpdate(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, lose := range map[string]func(f *agenttest.Fleet){
		"lost in its turn": func(f *agenttest.Fleet) {
			f.Hosts[2].Apply(strings.Replace(agenttest.WebOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 5\n", 1))
			f.Within(time.Minute, "host-01 updates", func() bool { return f.Hosts[0].Own().Updating && f.StatusesArrived() })
			f.Hosts[0].Kill()
		},
		"lost before, and Count": func(f *agenttest.Fleet) {
			f.Hosts[0].Kill()
			time.Sleep(time.Minute)
			f.Hosts[2].Apply(strings.Replace(agenttest.WebOf("busybox:2", ""), "{name: web}", "{name: web, annotations: {picket.io/unreachable: Count}}", 1))
		},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
				for _, h := range f.Hosts {
					h.Kill()
					h.Config.Cluster.ReapAfter = time.Hour
					h.Boot()
				}
				f.RunWeb(3)
				lose(f)
				time.Sleep(50 * time.Minute)
				if f.Hosts[1].Runs("busybox:2") || f.Hosts[2].Runs("busybox:2") {
					t.Fatal("the update went on without it")
				}
				f.Within(20*time.Minute, "the update goes on without it", func() bool { return f.Hosts[1].Runs("busybox:2") && f.Hosts[2].Runs("busybox:2") })
				f.Hosts[0].Boot()
				f.RollsOut(time.Minute, "busybox:2", 1)
			})
		})
	}
}

// After a power cut in the middle of an update, one host stays dead, and nobody knows any more whether it was in its turn: all wait for it,
// and it is said which command gives it up.
func TestAPowerCutInAnUpdate(t *testing.T) {
	agenttest.WithFleet(t, 4, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(4)
		f.Hosts[2].Apply(strings.Replace(agenttest.WebOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 5\n", 1))
		f.Within(time.Minute, "host-01 updates", func() bool { return f.Hosts[0].Own().Updating })
		for _, h := range f.Hosts {
			h.Kill()
		}
		for _, h := range f.Hosts[:3] {
			h.Boot()
		}
		time.Sleep(time.Minute)
		if why := f.Hosts[1].Own().Reason; !strings.Contains(why, "picket delete node") {
			t.Errorf("it says %q", why)
		}
		why, err := (&agent.Backend{Loop: f.Hosts[1].Loop}).Why(t.Context(), agenttest.Web)
		if err != nil || !strings.HasPrefix(why.Rollout.Command, "picket delete node host-04  #") {
			t.Fatalf("%v: %+v", err, why.Rollout)
		}
		if err := f.Hosts[1].Delete(nodes.Resource, "", "host-04"); err != nil {
			t.Fatal(err)
		}
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

func TestGivingUpAHostThatDiedInItsTurn(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		f.Hosts[2].Apply(strings.Replace(agenttest.WebOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 5\n", 1))
		f.Within(time.Minute, "host-01 updates", func() bool { return f.Hosts[0].Own().Updating && f.StatusesArrived() })
		f.Hosts[0].Kill()
		time.Sleep(20 * time.Second)
		if err := f.Hosts[1].Delete(nodes.Resource, "", "host-01"); err != nil {
			t.Fatal(err)
		}
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

// A host whose containerd does not answer when its agent starts decides nothing: the others go on without it, and it updates itself
// when it can.
func TestUpdateGoesOnWithoutAHelplessHost(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		f.Hosts[1].Fake.SetDown(true)
		f.Hosts[1].Kill()
		f.Hosts[1].Boot()
		f.Hosts[0].Apply(agenttest.WebOf("busybox:2", ""))
		f.Within(20*time.Second, "the others run it", func() bool { return f.Hosts[0].Runs("busybox:2") && f.Hosts[2].Runs("busybox:2") })
		if !f.Hosts[1].Runs("busybox:1") {
			t.Error("the host without containerd did something")
		}
		f.Hosts[1].Fake.SetDown(false)
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

// A reachable host that cannot save the records of its pods is reported as unresponsive. It catches up later.
func TestAHostThatIsHeardAndDecidesNothing(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		last := f.Hosts[2]
		_ = last.Do(func() error {
			last.Loop.LocalPods.Strays["stray"], last.Loop.LocalPods.Pods.Records.Dir = last.Fake.List(), "/dev/null"
			return nil
		})
		f.Hosts[0].Apply(agenttest.WebOf("busybox:2", ""))
		f.Within(time.Minute, "it is named", func() bool {
			return slices.ContainsFunc(f.Hosts[1].DaemonSet("web").Status.Conditions, func(c appsv1.DaemonSetCondition) bool {
				return strings.Contains(c.Message, "host-03: unresponsive")
			})
		})

		door := f.Hosts[1]
		input := report.Input{DaemonSets: []report.DaemonSet{{DaemonSet: door.DaemonSet("web"), Why: door.Why()}}}
		for _, node := range core.ListCached[*corev1.Node](door.Loop.Env, nodes.Resource) {
			input.Nodes = append(input.Nodes, *node)
		}
		isNamed := func(p report.Problem) bool {
			return p.Reason == reasons.HostBehind && slices.Contains(p.Hosts, "host-03")
		}
		if problems := report.Build(input).Problems; !slices.ContainsFunc(problems, isNamed) {
			t.Errorf("picket status reports %+v", problems)
		}

		_ = last.Do(func() error {
			last.Loop.LocalPods.Pods.Records.Dir = agent.DataDir(last.Config.DataDir).PodsDir()
			delete(last.Loop.LocalPods.Strays, "stray")
			return nil
		})
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

// A host returns that the update goes on without, and cannot raise its entry, or decides nothing at all. All wait for it, but not for
// long: then it is one that holds the update within the budget, and is named.
func TestAHostThatReturnsAndCannotSaySo(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, c := range map[string]struct {
		hold, release func(h *agenttest.FleetHost)
		updates       bool // though it is held
	}{
		"it cannot raise its entry": {
			func(h *agenttest.FleetHost) { h.Loop.Rollout.LastBump = time.Now().Add(time.Hour) }, func(*agenttest.FleetHost) {}, true,
		},
		"it decides nothing": { // a pod that it cannot keep a record of
			func(h *agenttest.FleetHost) {
				h.Loop.LocalPods.Strays["stray"], h.Loop.LocalPods.Pods.Records.Dir = h.Fake.List(), "/dev/null"
			},
			func(h *agenttest.FleetHost) {
				h.Loop.LocalPods.Pods.Records.Dir = agent.DataDir(h.Config.DataDir).PodsDir()
				delete(h.Loop.LocalPods.Strays, "stray")
			}, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 5, func(t *testing.T, f *agenttest.Fleet) {
				f.RunWeb(5)
				last := f.Hosts[4]
				last.Kill()
				f.Hosts[0].Apply(strings.Replace(agenttest.WebUpdating("busybox:2", "2", ""), "spec:\n", "spec:\n  minReadySeconds: 10\n", 1))
				f.Within(time.Minute, "two hosts update", func() bool { return len(f.Updating()) == 2 })
				last.Boot()
				_ = last.Do(func() error { c.hold(last); return nil })
				named, most := false, 0
				f.Within(2*time.Minute, "the others run it", func() bool {
					named = named || strings.Contains(f.Hosts[3].Own().Reason, "waiting for host-05, which can no longer be skipped")
					most = max(most, len(f.Updating()))
					return !slices.ContainsFunc(f.Hosts[:4], func(h *agenttest.FleetHost) bool { return !h.Runs("busybox:2") || !h.Own().Available })
				})
				if !named || most > 2 {
					t.Errorf("it is named: %t; %d updated at a time", named, most)
				}
				if !c.updates && !last.Runs("busybox:1") {
					t.Error("it did something")
				}
				_ = last.Do(func() error { c.release(last); return nil })
				f.RollsOut(time.Minute, "busybox:2", 2)
			})
		})
	}
}

// A host whose disk is full cannot make the next pod, and is able to say so. It says it no less for having said it before in a life of
// the agent that could not write that down: all agree about it anew before it starts.
func TestAHostWithAFullDiskStandsAside(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		first := f.Hosts[0]
		first.Fake.SetFail("image busybox:2", errors.New("no space left on device"))
		first.FillDisk()
		f.Hosts[1].Apply(agenttest.WebOf("busybox:2", ""))
		f.Within(time.Minute, "the others run it", func() bool { return f.Hosts[1].Runs("busybox:2") && f.Hosts[2].Runs("busybox:2") })
		if own := first.Own(); !own.Aside || !first.Runs("busybox:1") {
			t.Errorf("it says %+v", own)
		}
		entry := func() uint64 { s, _ := first.Loop.Fleet.Roster.Standing("host-01"); return s.Entry }
		first.Fake.SetFail("image busybox:2", nil)
		time.Sleep(5 * time.Minute)
		if !first.Runs("busybox:1") {
			t.Error("it has taken its pod down, and could not write that down")
		}
		before := entry()
		first.Kill()
		first.Boot()
		f.RollsOut(time.Minute, "busybox:2", 1)
		if entry() == before {
			t.Error("its entry was not raised")
		}
	})
}

// A host whose disk fills up in its turn is able to say how that ends.
func TestADiskThatFillsUpInATurn(t *testing.T) {
	for name, fails := range map[string]error{"well": nil, "badly": errors.New("no space left on device")} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
				f.RunWeb(3)
				first := f.Hosts[0]
				first.Fake.SetFail("start web", fails)
				f.Hosts[2].Apply(strings.Replace(agenttest.WebUpdating("busybox:2", "1", `picket.io/progress-deadline: "30"`), "spec:\n", "spec:\n  minReadySeconds: 5\n", 1))
				f.Within(time.Minute, "host-01 updates", func() bool { return first.Own().Updating })
				first.FillDisk()
				if fails == nil {
					f.RollsOut(time.Minute, "busybox:2", 1)
					return
				}
				f.Within(time.Minute, "the others know that it is stuck", func() bool { return f.Hosts[1].Own().Code == daemonset.CodeHalted })
			})
		})
	}
}

// A host whose disk fails after its next pod was prepared cannot begin its turn. The others go on, and it follows when it can.
func TestADiskThatFailsBeforeATurn(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, fail := range map[string]func(h *agenttest.FleetHost) (mend func()){
		"state": func(h *agenttest.FleetHost) func() {
			db := h.Loop.State.DB
			h.FillDisk()
			return func() { _ = h.Do(func() error { h.Loop.State.DB = db; return nil }) }
		},
		"record": func(h *agenttest.FleetHost) func() {
			inTheWay := filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(h.OwnPod().UID)+".json.new")
			if err := os.Mkdir(inTheWay, 0o700); err != nil {
				h.T.Fatal(err)
			}
			return func() { _ = os.Remove(inTheWay) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
				f.RunWeb(3)
				second := f.Hosts[1]
				f.Hosts[2].Apply(strings.Replace(agenttest.WebOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 5\n", 1))
				f.Within(time.Minute, "host-02 waits for its turn", func() (prepared bool) {
					_ = second.Do(func() error {
						prepared = slices.ContainsFunc(second.Loop.LocalPods.Pods.Observed(agenttest.Web).Warm, func(w daemonset.Warm) bool { return w.Prepared && !w.ImagesOnly })
						return nil
					})
					return prepared && f.Hosts[0].Own().Updating
				})
				mend := fail(second)
				f.Within(time.Minute, "the others run it", func() bool {
					return f.Hosts[0].Runs("busybox:2") && f.Hosts[2].Runs("busybox:2") && f.Hosts[2].Own().Available
				})
				if own := second.Own(); !own.Aside || own.Updating || !second.Runs("busybox:1") {
					t.Errorf("it says %+v", own)
				}
				time.Sleep(10 * time.Minute)
				mend()
				f.RollsOut(2*specs.RetryStartAfter, "busybox:2", 1)
			})
		})
	}
}
