package agent

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/cluster"
)

var web = types.NamespacedName{Namespace: "default", Name: "web"}

// own is this host's word on web.
func (h *fleetHost) own() (s daemonset.Status) {
	h.t.Helper()
	err := h.do(func() error {
		if d := h.loop.specs.Entries[web]; d != nil {
			s = d.OwnStatus
		}
		return nil
	})
	if err != nil {
		h.t.Fatal(err)
	}
	return s
}

// updating are the hosts that are in their turn.
func (f *testFleet) updating() []string {
	var list []string
	for _, h := range f.up() {
		if h.own().Updating {
			list = append(list, h.cfg.Node.Name)
		}
	}
	return list
}

// runs says whether a host runs an image, alone.
func (h *fleetHost) runs(image string) bool {
	list := h.running()
	return len(list) == 1 && strings.HasSuffix(list[0].ImageRef, "/"+image)
}

// rollsOut waits until an image runs on all hosts that are up, and sees to it that never more than budget are in their turn. It
// returns how long it took, and in what order they came.
func (f *testFleet) rollsOut(limit time.Duration, image string, budget int) (time.Duration, []string) {
	f.t.Helper()
	var order []string
	began := time.Now()
	for ; ; time.Sleep(20 * time.Millisecond) {
		now := f.updating()
		if len(now) > budget {
			f.t.Fatalf("%v update at a time", now)
		}
		for _, name := range now {
			if !slices.Contains(order, name) {
				order = append(order, name)
			}
		}
		if len(now) == 0 && f.everywhere(func(h *fleetHost) bool { return h.runs(image) && h.own().Available }) && f.statusesArrived() {
			return time.Since(began), order
		}
		if time.Since(began) > limit {
			f.t.Fatalf("%s does not run everywhere after %s:%s", image, limit, f.whyNot(image))
		}
	}
}

// whyNot is what hosts that do not run an image say.
func (f *testFleet) whyNot(image string) (text string) {
	for _, h := range f.up() {
		if own := h.own(); !h.runs(image) || !own.Available || own.Updating {
			text += fmt.Sprintf("\n%s: view %x updating %t: %s", h.cfg.Node.Name, own.View[:4], own.Updating, own.Reason)
		}
	}
	return text + f.disagreement()
}

// disagreement is what a host knows that the first does not, or the other way round.
func (f *testFleet) disagreement() (text string) {
	synctest.Wait() // the loops rest
	up := f.up()
	common := func(h *fleetHost) daemonset.Common {
		return h.entries()[types.NamespacedName{Namespace: "default", Name: "web"}].Common
	}
	first := common(up[0])
	for _, h := range up[1:] {
		c := common(h)
		if c.Digest() == first.Digest() {
			continue
		}
		text += fmt.Sprintf("\n%s: generation %d, hash %x, exclusions %v; %s: %d, %x, %v", h.cfg.Node.Name, c.Generation, c.Hash[:4], c.Exclusions,
			up[0].cfg.Node.Name, first.Generation, first.Hash[:4], first.Exclusions)
		for node, e := range c.Roster {
			if e != first.Roster[node] {
				text += fmt.Sprintf("; %s %v, not %v", node, e, first.Roster[node])
			}
		}
	}
	return text
}

// webUpdating is web with what an update goes by.
func webUpdating(image string, maxUnavailable, annotations string) string {
	text := strings.Replace(webOf(image, ""), "metadata: {name: web}", "metadata: {name: web, annotations: {"+annotations+"}}", 1)
	return strings.Replace(text, "spec:\n", "spec:\n  updateStrategy: {rollingUpdate: {maxUnavailable: "+maxUnavailable+"}}\n", 1)
}

func (f *testFleet) runWeb(n int32) {
	f.t.Helper()
	f.hosts[0].apply(webOf("busybox:1", ""))
	f.within(20*time.Second, "web runs and is shown everywhere", func() bool {
		return f.everywhere(func(h *fleetHost) bool { return h.webReady(n, n) })
	})
}

func TestRollingUpdate(t *testing.T) {
	withFleet(t, 5, func(t *testing.T, f *testFleet) {
		f.runWeb(5)
		f.hosts[3].apply(webOf("busybox:2", ""))
		took, order := f.rollsOut(20*time.Second, "busybox:2", 1)
		if !slices.Equal(order, []string{"host-01", "host-02", "host-03", "host-04", "host-05"}) {
			t.Errorf("the order is %v", order)
		}
		t.Logf("5 hosts, one at a time: %s", took)
		f.hosts[1].apply(webUpdating("busybox:3", "2", ""))
		took, order = f.rollsOut(20*time.Second, "busybox:3", 2)
		t.Logf("5 hosts, two at a time: %s, %v", took, order)
	})
}

// What a host has of the roster is never older than the version that it remembers: it would not look again.
func TestStandingsAreNotOlderThanTheirVersion(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		fleet := f.hosts[0].loop.Fleet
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
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		for _, h := range f.hosts {
			h.fake.SetFail("start web", fmt.Errorf("exec format error"))
		}
		f.hosts[1].apply(webUpdating("busybox:2", "1", `picket.io/on-failure: Rollback, picket.io/progress-deadline: "30"`))
		f.within(10*time.Second, "host-01 updates", func() bool { return f.hosts[0].own().Updating })
		time.Sleep(20 * time.Second)
		for _, h := range f.hosts[1:] {
			if !h.runs("busybox:1") {
				t.Fatalf("%s took its pod down", h.cfg.Node.Name)
			}
		}
		rolledBack := func(h *fleetHost) bool { return len(h.eventsOf("RolledBack")) > 0 }
		f.within(time.Minute, "a host writes the earlier version", func() bool { return slices.ContainsFunc(f.hosts, rolledBack) })
		for _, h := range f.hosts {
			h.fake.SetFail("start web", nil)
		}
		_, order := f.rollsOut(3*time.Minute, "busybox:1", 1)
		t.Logf("in their turn were %v", order)
		told := 0
		for _, h := range f.hosts {
			for _, e := range h.eventsOf("RolledBack") {
				if told++; !strings.Contains(fmt.Sprint(e), "; on "+f.hosts[0].cfg.Node.Name+": ") {
					t.Errorf("the event does not name the failed host: %v", e)
				}
			}
		}
		if told != 1 {
			t.Errorf("%d hosts rolled it back", told)
		}
		time.Sleep(5 * time.Minute)
		f.rollsOut(time.Second, "busybox:1", 0)
		if got := f.hosts[2].daemonSet("web").Annotations[daemonset.AnnotationRolledBack]; got == "" {
			t.Error("nothing says that it was rolled back")
		}
	})
}

// An image that no host can pull takes nothing down, and is given up all the same: whose pod is deleted gets one that runs.
func TestABadImageIsRolledBack(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		for _, h := range f.hosts {
			h.fake.SetFail("image busybox:none", errors.New("not found"))
		}
		f.hosts[1].apply(webUpdating("busybox:none", "1", `picket.io/on-failure: Rollback, picket.io/progress-deadline: "30"`))
		f.within(time.Minute, "it is rolled back", func() bool {
			return f.everywhere(func(h *fleetHost) bool {
				return h.daemonSet("web").Spec.Template.Spec.Containers[0].Image == "busybox:1"
			})
		})
		last := f.hosts[2]
		if err := last.delete(pods.Resource, "default", last.ownPod().Name); err != nil {
			t.Fatal(err)
		}
		f.rollsOut(time.Minute, "busybox:1", 0)
	})
}

// The agent of a host that is stuck starts again: the update stays halted.
func TestAStuckHostRestartsItsAgent(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		first := f.hosts[0]
		first.fake.SetFail("start web", errors.New("exec format error"))
		f.hosts[1].apply(webUpdating("busybox:2", "2", `picket.io/progress-deadline: "30"`))
		f.within(2*time.Minute, "host-01 is stuck", func() bool { return first.own().Stuck })
		since := first.own().Since
		first.kill()
		first.boot()
		f.within(20*time.Second, "it says so again", func() bool { return first.own().Stuck })
		if now := first.own().Since; now.Sub(since).Abs() > time.Second {
			t.Errorf("it is stuck since %s, not since %s", now, since)
		}
	})
}

// A version that halts is given up for another, which fails too: the way back is to the one that ran everywhere. When that fails as well,
// it is not the template, and the fleet stays where it is.
func TestRollbackPassesOverWhatHasFailed(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		breaks := func(err error) {
			for _, h := range f.hosts {
				h.fake.SetFail("start web", err)
			}
		}
		event := func(reason string) bool {
			return slices.ContainsFunc(f.hosts, func(h *fleetHost) bool { return len(h.eventsOf(reason)) > 0 })
		}
		stuck := func() bool { return f.hosts[0].own().Stuck }
		breaks(errors.New("exec format error"))
		f.hosts[1].apply(webUpdating("busybox:2", "1", `picket.io/progress-deadline: "30"`))
		f.within(2*time.Minute, "host-01 is stuck", stuck)
		f.hosts[1].apply(webUpdating("busybox:3", "1", `picket.io/on-failure: Rollback, picket.io/progress-deadline: "30"`))
		f.within(time.Minute, "host-01 is in its turn", func() bool { return !stuck() })
		f.within(time.Minute, "it is rolled back", func() bool { return event("RolledBack") })
		f.within(time.Minute, "and not rolled back again", func() bool { return stuck() && event("RollbackFailed") })
		if image := f.hosts[2].daemonSet("web").Spec.Template.Spec.Containers[0].Image; image != "busybox:1" {
			t.Errorf("it went back to %s", image)
		}
		breaks(nil)
		f.rollsOut(3*time.Minute, "busybox:1", 1)
	})
}

// A ConfigMap that nothing can run with halts the update: the template ran everywhere, and is left as it is.
func TestABadConfigIsNotRolledBack(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		const annotations = `, picket.io/on-failure: Rollback, picket.io/progress-deadline: "30"`
		f.runWebWithSettings(3, annotations)
		f.hosts[0].apply(webWithSettings("busybox:2", annotations))
		f.rollsOut(time.Minute, "busybox:2", 1)
		time.Sleep(time.Minute)
		for _, h := range f.hosts {
			h.fake.SetFail("start web", errors.New("bad setting"))
		}
		f.hosts[1].apply(settings("bad"))
		f.within(2*time.Minute, "it is said that it is not rolled back", func() bool { return len(f.hosts[0].eventsOf("RollbackFailed")) > 0 })
		time.Sleep(time.Minute)
		if image := f.hosts[2].daemonSet("web").Spec.Template.Spec.Containers[0].Image; image != "busybox:2" {
			t.Errorf("it went back to %s", image)
		}
		if why := f.hosts[2].own().Reason; !strings.Contains(why, "runs with older ConfigMaps or Secrets: waiting for host-01") {
			t.Errorf("it says %q", why)
		}
	})
}

func TestPausedAndResumed(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		f.hosts[1].apply(webUpdating("busybox:2", "1", `picket.io/paused: "true"`))
		time.Sleep(time.Minute)
		f.rollsOut(time.Second, "busybox:1", 0)
		f.hosts[1].apply(webUpdating("busybox:2", "1", `picket.io/paused: "false"`))
		f.rollsOut(20*time.Second, "busybox:2", 1)
	})
}

// settings is a ConfigMap, webWithSettings web that a change of it restarts.
func settings(value string) string {
	return fmt.Sprintf("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: settings}\ndata: {a: %q}\n", value)
}

func webWithSettings(image, annotations string) string {
	return strings.Replace(webUpdating(image, "1", `picket.io/restart-on-config: "true"`+annotations), `image: "`+image+`"}`,
		`image: "`+image+`", envFrom: [{configMapRef: {name: settings}}]}`, 1)
}

func (f *testFleet) runWebWithSettings(n int32, annotations string) {
	f.t.Helper()
	f.hosts[0].apply(settings("1") + "---\n" + webWithSettings("busybox:1", annotations))
	f.within(20*time.Second, "web runs everywhere", func() bool {
		return f.everywhere(func(h *fleetHost) bool { return h.webReady(n, n) })
	})
}

func TestConfigThatRestarts(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWebWithSettings(3, "")
		before := map[types.UID]bool{}
		for _, h := range f.hosts {
			before[h.ownPod().UID] = true
		}
		f.hosts[1].apply(settings("2"))
		took := f.within(20*time.Second, "all pods are new", func() bool {
			if now := f.updating(); len(now) > 1 {
				t.Fatalf("%v update at a time", now)
			}
			return f.everywhere(func(h *fleetHost) bool { return len(h.running()) == 1 && !before[h.ownPod().UID] && h.own().Available })
		})
		t.Logf("a ConfigMap restarts three hosts in %s", took)
		for _, h := range f.hosts {
			list := core.ListCached[*appsv1.ControllerRevision](h.loop.Env, objects.ResourceRevisions)
			if cause := list[0].Annotations["kubernetes.io/change-cause"]; len(list) != 1 || !strings.HasPrefix(cause, "ConfigMap/default/settings changed at 2000-01-01T") {
				t.Errorf("the history of %s names %q", h.cfg.Node.Name, cause)
			}
		}
	})
}

// With maxSurge the new pod runs beside the old one, on so many hosts at a time, and no host is ever without. It is created before its
// host's turn.
func TestSurge(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		for _, h := range f.hosts {
			h.fake.Take()
		}
		surging := strings.Replace(webOf("busybox:2", ""), "spec:\n", "spec:\n  updateStrategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 1}}\n", 1)
		f.hosts[1].apply(strings.Replace(surging, "hostNetwork: true", "", 1))
		f.within(20*time.Second, "it runs everywhere", func() bool {
			two := 0
			for _, h := range f.hosts {
				switch n := len(h.running()); n {
				case 0:
					t.Fatalf("%s is without", h.cfg.Node.Name)
				case 2:
					two++
				}
			}
			if two > 1 {
				t.Fatalf("%d hosts run two", two)
			}
			return f.everywhere(func(h *fleetHost) bool { return h.runs("busybox:2") && h.own().Available })
		})
		if last, first := f.hosts[2].fake, f.hosts[0].fake; !last.When(t, "create web-0").Before(first.When(t, "signal web-0 ")) {
			t.Error("the last host created its new pod after the first one's turn")
		}
	})
}

// A restart of containerd, on a host whose next pod is ready, changes nothing that the hosts agree on.
func TestContainerdRestartsInAnUpdate(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		last := f.hosts[2]
		entry := func() uint64 { s, _ := last.loop.Fleet.Roster.Standing("host-03"); return s.Entry }
		before := entry()
		f.hosts[0].apply(strings.Replace(webOf("busybox:2", ""), "spec:\n", "spec:\n  minReadySeconds: 10\n", 1))
		f.within(time.Minute, "its next pod is ready", func() bool { return len(last.observed().Warm) == 1 && last.onlyWarm().Prepared })
		last.fake.SetDown(true)
		for range 40 {
			time.Sleep(50 * time.Millisecond)
			if last.own().Aside {
				t.Fatalf("it stands aside: %s", last.own().Reason)
			}
		}
		last.fake.SetDown(false)
		f.rollsOut(time.Minute, "busybox:2", 1)
		if entry() != before {
			t.Error("its entry was raised")
		}
	})
}

// An agent that starts knows its fleet before it has joined it: it is not alone, and takes nothing down because of an update.
func TestAnAgentThatStartsIsNotAlone(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		first := f.hosts[0]
		first.fake.SetFail("image busybox:2", errors.New("not found"))
		f.hosts[1].apply(webOf("busybox:2", ""))
		f.within(time.Minute, "the others run it", func() bool { return f.hosts[1].runs("busybox:2") && f.hosts[2].runs("busybox:2") })
		if err := first.do(first.loop.Fleet.BumpEntry); err != nil { // its entry is not the first any more, as that of a host that is alone
			t.Fatal(err)
		}
		first.kill()
		first.fake.SetFail("image busybox:2", nil)
		first.testHost.boot()
		time.Sleep(time.Minute)
		if !first.runs("busybox:1") {
			t.Error("it has taken its pod down")
		}
		first.stop()
		first.boot()
		f.rollsOut(time.Minute, "busybox:2", 1)
	})
}

func TestRollbackNamesAPlainCanary(t *testing.T) {
	withJobs(t, 1, 1, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		f.runWeb(2)
		f.hosts[1].fake.SetFail("start ", fmt.Errorf("exec format error"))
		door.apply(webUpdating("busybox:2", "1", rollsBack+`, picket.io/progress-deadline: "10", picket.io/waves: "kubernetes.io/hostname=host-02"`))
		f.within(time.Minute, "the door rolls back", func() bool { return len(door.eventsOf("RolledBack")) > 0 })
		if text := fmt.Sprint(door.eventsOf("RolledBack")); !strings.Contains(text, "; on host-02: ") || !strings.Contains(text, "web-") {
			t.Errorf("the event does not name the host and its pod: %s", text)
		}
	})
}
