package agent

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// becomes starts a host's agent anew as one of a release that knows formats up to a level.
func (h *fleetHost) becomes(level uint) {
	h.t.Helper()
	h.kill()
	h.cfg.otherRelease = &level
	h.boot()
}

func (h *fleetHost) levels() fleetlevel.Status {
	h.t.Helper()
	s, err := (&backend{loop: h.loop}).FleetLevel(context.Background())
	if err != nil {
		h.t.Fatal(err)
	}
	return s
}

func (h *fleetHost) raiseLevel() (string, error) {
	done, err := (&backend{loop: h.loop}).RaiseFleetLevel(context.Background(), "ana")
	h.quiet()
	return done, err
}

// A fleet, here of one host, is raised a day after all its hosts know more; a restart in between counts, and nothing else starts anew.
func TestAFleetIsRaisedAfterADay(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox", ""))
		id := func() string {
			return strings.TrimPrefix(h.onlyPod().Status.ContainerStatuses[0].ContainerID, "containerd://")
		}
		short := id()
		h.after(fleetlevel.Wait - time.Hour)
		pod := h.onlyPod().UID
		h.stop()
		h.boot()
		h.after(30 * time.Minute)
		if s := inLoop(h, h.loop.levels.LevelStatus); s.Level != 0 || s.Next != fleetlevel.Known || s.RaisedAt == nil || s.RaisedAt.After(time.Now().Add(time.Hour)) {
			t.Fatalf("before the day is over: %+v", s)
		}
		h.after(time.Hour)
		if s := inLoop(h, h.loop.levels.LevelStatus); s.Level != fleetlevel.Known || s.RaisedAt != nil || len(h.eventsOf("FleetLevelRaised")) != 1 {
			t.Errorf("%+v", s)
		}
		h.stop()
		h.boot()
		h.after(time.Minute)
		if s := inLoop(h, h.loop.levels.LevelStatus); s.Level != fleetlevel.Known || h.onlyPod().UID != pod {
			t.Errorf("after a restart: %+v, pod %s was %s", s, h.onlyPod().UID, pod)
		}
		if id() != short || len(short) == 64 {
			t.Errorf("container %s was %s", id(), short)
		}
		h.apply(webOf("busybox:2", ""))
		h.after(time.Minute)
		if len(id()) != 64 {
			t.Errorf("a container that the raised fleet made: %s", id())
		}
	})
}

// Hosts sign their statuses together only when all know that.
func TestJointSignaturesNeedTheLevel(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.hosts[0]
		h.apply(webOf("busybox", ""))
		h.apply(strings.ReplaceAll(webOf("busybox", ""), "web", "db"))
		together := func() bool {
			return slices.ContainsFunc(h.loop.Fleet.Statuses.Of(h.cfg.Node.Name), func(st cluster.Status) bool { return st.Unit == "/" })
		}
		time.Sleep(5 * time.Minute)
		if together() {
			t.Error("it signs them together at level 0")
		}
		if _, err := h.raiseLevel(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Minute)
		if !together() {
			t.Errorf("it does not sign them together at level %d", fleetlevel.Known)
		}
	})
}

func TestRaiseTheFleetAtOnce(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		one, three := f.hosts[0], f.hosts[2]
		three.becomes(0)
		f.within(time.Minute, "it is back", f.allReady)
		if s := one.levels(); s.Next != 0 || s.Newest != fleetlevel.Known || strings.Join(s.HeldBackBy, " ") != "host-03" {
			t.Errorf("beside a host of the first release: %+v", s)
		}
		three.powerCut() // a host that is down may come back
		f.within(time.Minute, "it is lost", func() bool { return one.nodeReady("host-03") == corev1.ConditionUnknown })
		if _, err := one.raiseLevel(); err == nil || !strings.Contains(err.Error(), "host-03") {
			t.Errorf("with a host that does not know it: %v", err)
		}
		three.becomes(fleetlevel.Known)
		f.within(time.Minute, "it is back", f.allReady)
		if done, err := one.raiseLevel(); err != nil || done != fmt.Sprintf("the upgrade is finished (level %d)", fleetlevel.Known) {
			t.Errorf("%q, %v", done, err)
		}
		f.within(time.Minute, "all know it", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.levels().Level == fleetlevel.Known })
		})
		if done, err := one.raiseLevel(); err != nil || !strings.Contains(done, "already") {
			t.Errorf("once more: %q, %v", done, err)
		}
	})
}

// holdComparisons makes a host answer no comparison until release is closed, from its next start on. Pushed changes still arrive.
func (h *fleetHost) holdComparisons(release <-chan struct{}) {
	h.peerHandler = func(a *Agent) http.Handler {
		next := a.peerHandler()
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == cluster.PeerPath+"compare" {
				<-release
			}
			next.ServeHTTP(w, r)
		})
	}
}

// A host writes its Report before it joins, so the Report arrives with a comparison, which a pushed status can overtake.
func TestAStatusOvertakesTheReport(t *testing.T) {
	withFleet(t, 0, func(t *testing.T, f *testFleet) {
		held, release := context.WithCancel(t.Context())
		defer release()
		for _, name := range []string{"door", "new"} {
			h := f.prepare(name, true)
			h.holdComparisons(held.Done())
			f.hosts = append(f.hosts, h)
			h.boot()
		}
		door, joined := f.hosts[0], f.hosts[1]
		f.within(time.Minute, "the status arrives", func() bool {
			_ = joined.do(func() error {
				joined.loop.hosts.ReportContainerd(false)
				joined.loop.hosts.ReportContainerd(true)
				return nil
			})
			time.Sleep(time.Second)
			_, ok := door.loop.Fleet.Statuses.Get("new", nodes.StatusUnit)
			return ok
		})
		if _, err := door.raiseLevel(); err == nil || !strings.Contains(err.Error(), "picketd on new has not reported its release yet") {
			t.Errorf("without the Report: %v", err)
		}
		if ready := conditionOf(door.loop.NodeObject("new"), corev1.NodeReady); ready.Reason != "NodeStatusNeverUpdated" {
			t.Errorf("without the Report: %+v", ready)
		}
		release()
		f.within(2*time.Minute, "the host is Ready", func() bool { return door.nodeReady("new") == corev1.ConditionTrue })
		if s := door.levels(); s.Next != fleetlevel.Known {
			t.Errorf("with the Report: %+v", s)
		}
	})
}

func TestFinishUpgradeWaitsForTheLastHost(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		one, two := f.hosts[0], f.hosts[1]
		two.becomes(0)
		f.within(time.Minute, "it is back", f.allReady)
		if _, err := one.raiseLevel(); err == nil || !strings.Contains(err.Error(), "picketd is too old on host-02") {
			t.Errorf("before the host is upgraded: %v", err)
		}
		two.becomes(fleetlevel.Known)
		if _, err := one.raiseLevel(); err != nil {
			t.Errorf("immediately after the host is upgraded: %v", err)
		}
	})
}

// laterLevel is one that this release does not know.
const laterLevel = fleetlevel.Known + 1

// runsLater has all hosts run a DaemonSet with a later release, and raises the fleet to its level.
func (f *testFleet) runsLater() {
	f.t.Helper()
	for _, h := range f.hosts {
		h.becomes(laterLevel)
	}
	f.within(time.Minute, "all are of a later release", f.allReady)
	f.runWeb(int32(len(f.hosts)))
	f.guard()
}

// A host comes back with a release that is older than the fleet: it says so and leaves alone what runs, and the fleet goes on without it.
func TestAnOutdatedHost(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runsLater()
		one, three := f.hosts[0], f.hosts[2]
		three.quiet()
		was := three.running()[0].ID
		three.becomes(fleetlevel.Known)
		f.within(time.Minute, "all see it", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.nodeReady("host-03") == corev1.ConditionFalse })
		})
		if told := three.eventsOf("PicketdOutdated"); len(told) != 1 || !strings.Contains(told[0], fmt.Sprint("level ", laterLevel)) {
			t.Errorf("it says %q", told)
		}
		if err := three.delete(objects.ResourceDaemonSets, "default", "web"); err == nil || !strings.Contains(err.Error(), fmt.Sprint("the fleet is at level ", laterLevel)) {
			t.Errorf("a write through it: %v", err)
		}
		one.apply(webOf("busybox:2", ""))
		f.within(time.Minute, "the others are updated", func() bool { return one.runs("busybox:2") && f.hosts[1].runs("busybox:2") })
		if now := three.running(); len(now) != 1 || now[0].ID != was {
			t.Errorf("it runs %+v", now)
		}
		three.becomes(laterLevel)
		f.rollsOut(time.Minute, "busybox:2", 1)
	})
}

// The pods of an outdated host stop when it is deleted or leaves: for that nothing has to be read.
func TestAnOutdatedHostLeaves(t *testing.T) {
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runsLater()
		one, two, three := f.hosts[0], f.hosts[1], f.hosts[2]
		for _, h := range []*fleetHost{two, three} {
			h.becomes(fleetlevel.Known)
			f.within(time.Minute, "it says that it is outdated", func() bool { return len(h.eventsOf("PicketdOutdated")) > 0 })
		}
		if err := two.do(func() error { two.loop.hosts.Leaving = true; two.loop.hosts.UpdateRemoved(); return nil }); err != nil {
			t.Fatal(err)
		}
		if err := one.delete(nodes.Resource, "", "host-03"); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "their pods stop", func() bool { return len(two.running())+len(three.running()) == 0 })
	})
}
