package workload

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

func TestRollingUpdate(t *testing.T) {
	agenttest.WithFleet(t, 5, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(5)
		f.Hosts[3].Apply(agenttest.WebOf("busybox:2", ""))
		took, order := f.RollsOut(20*time.Second, "busybox:2", 1)
		if !slices.Equal(order, []string{"host-01", "host-02", "host-03", "host-04", "host-05"}) {
			t.Errorf("the order is %v", order)
		}
		t.Logf("5 hosts, one at a time: %s", took)
		f.Hosts[1].Apply(agenttest.WebUpdating("busybox:3", "2", ""))
		took, order = f.RollsOut(20*time.Second, "busybox:3", 2)
		t.Logf("5 hosts, two at a time: %s, %v", took, order)
	})
}

// What a host has of the roster is never older than the version that it remembers: it would not look again.
func TestStandingsAreNotOlderThanTheirVersion(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		fleet := f.Hosts[0].Loop.Fleet
		known := map[uint64]int{}
		done := make(chan struct{})
		go func() {
			defer close(done)
			for i := range 400 {
				if _, err := fleet.Roster.Say(fmt.Sprint("new-", i), cluster.RosterMember); err != nil {
					t.Error(err)
				}
				known[fleet.Roster.Version()] = len(fleet.Roster.All())
			}
		}()
		read := map[uint64]int{}
		for ended := false; !ended; {
			select {
			case <-done:
				ended = true
			default:
			}
			version, list := fleet.Standings()
			read[version] = len(list)
		}
		for version, n := range read {
			if n < known[version] {
				t.Errorf("%d hosts are taken for %d", n, known[version])
			}
		}
	})
}

// A pod that never becomes available: with Rollback the fleet is back on the old revision, and stays there.
func TestRollback(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		for _, h := range f.Hosts {
			h.Fake.SetFail("start web", fmt.Errorf("exec format error"))
		}
		f.Hosts[1].Apply(agenttest.WebUpdating("busybox:2", "1", `picket.io/on-failure: Rollback, picket.io/progress-deadline: "30"`))
		f.Within(10*time.Second, "host-01 updates", func() bool { return f.Hosts[0].Own().Updating })
		time.Sleep(20 * time.Second)
		for _, h := range f.Hosts[1:] {
			if !h.Runs("busybox:1") {
				t.Fatalf("%s took its pod down", h.Config.Node.Name)
			}
		}
		rolledBack := func(h *agenttest.FleetHost) bool { return len(h.EventsOf("RolledBack")) > 0 }
		f.Within(time.Minute, "a host writes the earlier version", func() bool { return slices.ContainsFunc(f.Hosts, rolledBack) })
		for _, h := range f.Hosts {
			h.Fake.SetFail("start web", nil)
		}
		_, order := f.RollsOut(3*time.Minute, "busybox:1", 1)
		t.Logf("in their turn were %v", order)
		told := 0
		for _, h := range f.Hosts {
			for _, e := range h.EventsOf("RolledBack") {
				if told++; !strings.Contains(fmt.Sprint(e), "; on "+f.Hosts[0].Config.Node.Name+": ") {
					t.Errorf("the event does not name the failed host: %v", e)
				}
			}
		}
		if told != 1 {
			t.Errorf("%d hosts rolled it back", told)
		}
		time.Sleep(5 * time.Minute)
		f.RollsOut(time.Second, "busybox:1", 0)
		if got := f.Hosts[2].DaemonSet("web").Annotations[daemonset.AnnotationRolledBack]; got == "" {
			t.Error("nothing says that it was rolled back")
		}
	})
}

// An image that no host can pull takes nothing down, and is given up all the same: whose pod is deleted gets one that runs.
func TestABadImageIsRolledBack(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		for _, h := range f.Hosts {
			h.Fake.SetFail("image busybox:none", errors.New("not found"))
		}
		f.Hosts[1].Apply(agenttest.WebUpdating("busybox:none", "1", `picket.io/on-failure: Rollback, picket.io/progress-deadline: "30"`))
		f.Within(time.Minute, "it is rolled back", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return h.DaemonSet("web").Spec.Template.Spec.Containers[0].Image == "busybox:1"
			})
		})
		last := f.Hosts[2]
		if err := last.Delete(pods.Resource, "default", last.OwnPod().Name); err != nil {
			t.Fatal(err)
		}
		f.RollsOut(time.Minute, "busybox:1", 0)
	})
}

// The agent of a host that is stuck starts again: the update stays halted.
func TestAStuckHostRestartsItsAgent(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		first := f.Hosts[0]
		first.Fake.SetFail("start web", errors.New("exec format error"))
		f.Hosts[1].Apply(agenttest.WebUpdating("busybox:2", "2", `picket.io/progress-deadline: "30"`))
		f.Within(2*time.Minute, "host-01 is stuck", func() bool { return first.Own().Stuck })
		since := first.Own().Since
		first.Kill()
		first.Boot()
		f.Within(20*time.Second, "it says so again", func() bool { return first.Own().Stuck })
		if now := first.Own().Since; now.Sub(since).Abs() > time.Second {
			t.Errorf("it is stuck since %s, not since %s", now, since)
		}
	})
}

// A version that halts is given up for another, which fails too: the way back is to the one that ran everywhere. When that fails as well,
// it is not the template, and the fleet stays where it is.
func TestRollbackPassesOverWhatHasFailed(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		breaks := func(err error) {
			for _, h := range f.Hosts {
				h.Fake.SetFail("start web", err)
			}
		}
		event := func(reason string) bool {
			return slices.ContainsFunc(f.Hosts, func(h *agenttest.FleetHost) bool { return len(h.EventsOf(reason)) > 0 })
		}
		stuck := func() bool { return f.Hosts[0].Own().Stuck }
		breaks(errors.New("exec format error"))
		f.Hosts[1].Apply(agenttest.WebUpdating("busybox:2", "1", `picket.io/progress-deadline: "30"`))
		f.Within(2*time.Minute, "host-01 is stuck", stuck)
		f.Hosts[1].Apply(agenttest.WebUpdating("busybox:3", "1", `picket.io/on-failure: Rollback, picket.io/progress-deadline: "30"`))
		f.Within(time.Minute, "host-01 is in its turn", func() bool { return !stuck() })
		f.Within(time.Minute, "it is rolled back", func() bool { return event("RolledBack") })
		f.Within(time.Minute, "and not rolled back again", func() bool { return stuck() && event("RollbackFailed") })
		if image := f.Hosts[2].DaemonSet("web").Spec.Template.Spec.Containers[0].Image; image != "busybox:1" {
			t.Errorf("it went back to %s", image)
		}
		breaks(nil)
		f.RollsOut(3*time.Minute, "busybox:1", 1)
	})
}

// asSecret turns the ConfigMap settings, and the references to it, into a Secret.
var asSecret = strings.NewReplacer("kind: ConfigMap", "kind: Secret", "\ndata:", "\nstringData:", "configMapRef", "secretRef")

func TestABadSecretIsRolledBackWithoutProtection(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		const annotations = `, picket.io/on-failure: Rollback, picket.io/progress-deadline: "30"`
		f.Hosts[0].Apply(asSecret.Replace(agenttest.Settings("1") + "---\n" + agenttest.WebWithSettings("busybox:1", annotations)))
		f.RollsOut(time.Minute, "busybox:1", 3)
		time.Sleep(time.Minute)

		first := f.Hosts[0]
		first.Fake.SetFail("start web", errors.New("bad setting"))
		first.Apply(asSecret.Replace(agenttest.Settings("bad")))
		f.Within(2*time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(first.DaemonSet("web")) })
		first.Fake.SetFail("start web", nil)

		time.Sleep(time.Minute)
		for _, h := range f.Hosts {
			running := h.Running()
			if len(running) != 1 || slices.ContainsFunc(h.Fake.Config(running[0].ID).Env, func(v string) bool { return strings.HasSuffix(v, "=bad") }) {
				t.Errorf("%s does not run the earlier Secret: %+v", h.Config.Node.Name, running)
			}
		}
	})
}

// Until the upgrade from 1.4.0 is finished, only protected revisions have the contents of a Secret. So a bad Secret halts the update, and
// the template stays.
func TestABadSecretHaltsAtLevel12(t *testing.T) {
	agenttest.WithFleetAt(t, 12, 3, func(t *testing.T, f *agenttest.Fleet) {
		const annotations = `, picket.io/on-failure: Rollback, picket.io/progress-deadline: "30"`
		f.Hosts[0].Apply(asSecret.Replace(agenttest.Settings("1") + "---\n" + agenttest.WebWithSettings("busybox:1", annotations)))
		f.RollsOut(time.Minute, "busybox:1", 3)
		f.Hosts[0].Apply(asSecret.Replace(agenttest.WebWithSettings("busybox:2", annotations)))
		f.RollsOut(time.Minute, "busybox:2", 1)
		time.Sleep(time.Minute)
		for _, h := range f.Hosts {
			h.Fake.SetFail("start web", errors.New("bad setting"))
		}
		f.Hosts[1].Apply(asSecret.Replace(agenttest.Settings("bad")))
		f.Within(2*time.Minute, "it is said that it is not rolled back", func() bool { return len(f.Hosts[0].EventsOf("RollbackFailed")) > 0 })
		time.Sleep(time.Minute)
		if image := f.Hosts[2].DaemonSet("web").Spec.Template.Spec.Containers[0].Image; image != "busybox:2" {
			t.Errorf("it went back to %s", image)
		}
		if why := f.Hosts[2].Why().Rollout; why.Revision != 2 || !strings.Contains(why.Message, "only the configuration has changed") {
			t.Errorf("picket why shows %+v", why)
		}
	})
}

func TestPausedAndResumed(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		f.Hosts[1].Apply(agenttest.WebUpdating("busybox:2", "1", `picket.io/paused: "true"`))
		time.Sleep(time.Minute)
		f.RollsOut(time.Second, "busybox:1", 0)
		f.Hosts[1].Apply(agenttest.WebUpdating("busybox:2", "1", `picket.io/paused: "false"`))
		f.RollsOut(20*time.Second, "busybox:2", 1)
	})
}

func runWebWithSettings(f *agenttest.Fleet, n int32, annotations string) {
	f.T.Helper()
	f.Hosts[0].Apply(agenttest.Settings("1") + "---\n" + agenttest.WebWithSettings("busybox:1", annotations))
	f.Within(20*time.Second, "web runs everywhere", func() bool {
		return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(n, n) })
	})
}

func TestConfigThatRestarts(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		runWebWithSettings(f, 3, "")
		before := map[types.UID]bool{}
		for _, h := range f.Hosts {
			before[h.OwnPod().UID] = true
		}
		f.Hosts[1].Apply(agenttest.Settings("2"))
		took := f.Within(20*time.Second, "all pods are new", func() bool {
			if now := f.Updating(); len(now) > 1 {
				t.Fatalf("%v update at a time", now)
			}
			return f.Everywhere(func(h *agenttest.FleetHost) bool {
				return len(h.Running()) == 1 && !before[h.OwnPod().UID] && h.Own().Available
			})
		})
		t.Logf("a ConfigMap restarts three hosts in %s", took)
		for _, h := range f.Hosts {
			list := core.ListCached[*appsv1.ControllerRevision](h.Loop.Env, objects.ResourceRevisions)
			namesChange := func(r *appsv1.ControllerRevision) bool {
				return r.Annotations["kubernetes.io/change-cause"] == "configmap/settings: a changed"
			}
			if len(list) != 2 || !slices.ContainsFunc(list, namesChange) {
				t.Errorf("the history of %s is %v", h.Config.Node.Name, list)
			}
		}
	})
}

// With maxSurge the new pod runs beside the old one, on so many hosts at a time, and no host is ever without. It is created before its
// host's turn.
func TestSurge(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		for _, h := range f.Hosts {
			h.Fake.Take()
		}
		surging := strings.Replace(agenttest.WebOf("busybox:2", ""), "spec:\n", "spec:\n  updateStrategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 1}}\n", 1)
		f.Hosts[1].Apply(strings.Replace(surging, "hostNetwork: true", "", 1))
		f.Within(20*time.Second, "it runs everywhere", func() bool {
			two := 0
			for _, h := range f.Hosts {
				switch n := len(h.Running()); n {
				case 0:
					t.Fatalf("%s is without", h.Config.Node.Name)
				case 2:
					two++
				}
			}
			if two > 1 {
				t.Fatalf("%d hosts run two", two)
			}
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.Runs("busybox:2") && h.Own().Available })
		})
		if last, first := f.Hosts[2].Fake, f.Hosts[0].Fake; !last.When(t, "create web-0").Before(first.When(t, "signal web-0 ")) {
			t.Error("the last host created its new pod after the first one's turn")
		}
	})
}

// A restart of containerd, on a host whose next pod is ready, changes nothing that the hosts agree on.
func TestContainerdRestartsInAnUpdate(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		last := f.Hosts[2]
		entry := func() uint64 { s, _ := last.Loop.Fleet.Roster.Standing("host-03"); return s.Entry }
		before := entry()
		f.Hosts[0].Apply(strings.Replace(agenttest.WebOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 10\n", 1))
		f.Within(time.Minute, "its next pod is ready", func() bool { return len(last.Observed().Warm) == 1 && last.OnlyWarm().Prepared })
		last.Fake.SetDown(true)
		for range 40 {
			time.Sleep(50 * time.Millisecond)
			if last.Own().Aside {
				t.Fatalf("it stands aside: %s", last.Own().Reason)
			}
		}
		last.Fake.SetDown(false)
		f.RollsOut(time.Minute, "busybox:2", 1)
		if entry() != before {
			t.Error("its entry was raised")
		}
	})
}

// An agent that starts knows its fleet before it has joined it: it is not alone, and takes nothing down because of an update.
func TestAnAgentThatStartsIsNotAlone(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		first := f.Hosts[0]
		first.Fake.SetFail("image busybox:2", errors.New("not found"))
		f.Hosts[1].Apply(agenttest.WebOf("busybox:2", ""))
		f.Within(time.Minute, "the others run it", func() bool { return f.Hosts[1].Runs("busybox:2") && f.Hosts[2].Runs("busybox:2") })
		if err := first.Do(first.Loop.Fleet.BumpEntry); err != nil { // its entry is not the first any more, as that of a host that is alone
			t.Fatal(err)
		}
		first.Kill()
		first.Fake.SetFail("image busybox:2", nil)
		first.Host.Boot()
		time.Sleep(time.Minute)
		if !first.Runs("busybox:1") {
			t.Error("it has taken its pod down")
		}
		first.Stop()
		first.Boot()
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

func TestRollbackNamesAPlainCanary(t *testing.T) {
	agenttest.WithJobs(t, 1, 1, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		f.RunWeb(2)
		f.Hosts[1].Fake.SetFail("start ", fmt.Errorf("exec format error"))
		door.Apply(agenttest.WebUpdating("busybox:2", "1", rollsBack+`, picket.io/progress-deadline: "10", picket.io/waves: "kubernetes.io/hostname=host-02"`))
		f.Within(time.Minute, "the door rolls back", func() bool { return len(door.EventsOf("RolledBack")) > 0 })
		if text := fmt.Sprint(door.EventsOf("RolledBack")); !strings.Contains(text, "; on host-02: ") || !strings.Contains(text, "web-") {
			t.Errorf("the event does not name the host and its pod: %s", text)
		}
	})
}
