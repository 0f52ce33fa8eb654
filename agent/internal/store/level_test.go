package store

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// laterLevel is one that this release does not know.
const laterLevel = fleetlevel.Known + 1

// A fleet, here of one host, is raised a day after all its hosts support a higher level. A restart does not interrupt the day.
func TestAFleetIsRaisedAfterADay(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithFleetAt(t, fleetlevel.Lowest, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		f.RunWeb(1)
		containers := f.ContainerIDs()

		h.After(fleetlevel.Wait - time.Hour)
		h.Becomes(fleetlevel.Known)
		h.After(30 * time.Minute)
		if s := h.Levels(); s.Level != fleetlevel.Lowest || s.Next != fleetlevel.Known || s.RaisedAt == nil || time.Until(s.RaisedAt.Time) > time.Hour {
			t.Fatalf("before the day is over: %+v", s)
		}

		h.After(time.Hour)
		if s := h.Levels(); s.Level != fleetlevel.Known || s.RaisedAt != nil || len(h.EventsOf("FleetLevelRaised")) != 1 {
			t.Errorf("after the day: %+v", s)
		}

		h.Becomes(fleetlevel.Known)
		h.After(time.Minute)
		if s := h.Levels(); s.Level != fleetlevel.Known || !slices.Equal(f.ContainerIDs(), containers) {
			t.Errorf("after a restart: %+v, and the containers %q were %q", s, f.ContainerIDs(), containers)
		}
	})
}

func TestRaiseTheFleetAtOnce(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		one, three := f.Hosts[0], f.Hosts[2]
		one.Becomes(laterLevel)
		f.Hosts[1].Becomes(laterLevel)
		f.Within(time.Minute, "they are back", f.AllReady)
		if s := one.Levels(); s.Next != fleetlevel.Known || s.Newest != laterLevel || strings.Join(s.HeldBackBy, " ") != "host-03" {
			t.Errorf("beside a host that is not upgraded: %+v", s)
		}

		three.PowerCut() // a host that is down may come back
		f.Within(time.Minute, "it is lost", func() bool { return one.NodeReady("host-03") == corev1.ConditionUnknown })
		if _, err := one.RaiseLevel(); err == nil || !strings.Contains(err.Error(), "host-03") {
			t.Errorf("with a host that does not know it: %v", err)
		}

		three.Becomes(laterLevel)
		f.Within(time.Minute, "it is back", f.AllReady)
		if done, err := one.RaiseLevel(); err != nil || done != fmt.Sprintf("the upgrade is finished (level %d)", laterLevel) {
			t.Errorf("%q, %v", done, err)
		}
		f.Within(time.Minute, "all know it", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.Levels().Level == laterLevel })
		})
		if done, err := one.RaiseLevel(); err != nil || !strings.Contains(done, "already") {
			t.Errorf("once more: %q, %v", done, err)
		}
	})
}

// holdComparisons makes a host answer no comparison until release is closed, from its next start on. Pushed changes still arrive.
func holdComparisons(h *agenttest.FleetHost, release <-chan struct{}) {
	h.PeerHandler = func(a *agent.Agent) http.Handler {
		next := a.PeerHandler()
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
	agenttest.WithFleetAt(t, fleetlevel.Lowest, 0, func(t *testing.T, f *agenttest.Fleet) {
		held, release := context.WithCancel(t.Context())
		defer release()
		for _, name := range []string{"door", "new"} {
			h := f.Prepare(name, true)
			holdComparisons(h, held.Done())
			f.Hosts = append(f.Hosts, h)
			h.Boot()
		}
		door, joined := f.Hosts[0], f.Hosts[1]
		f.Within(time.Minute, "the status arrives", func() bool {
			_ = joined.Do(func() error {
				joined.Loop.Hosts.ReportContainerd(false)
				joined.Loop.Hosts.ReportContainerd(true)
				return nil
			})
			time.Sleep(time.Second)
			_, ok := door.Loop.Fleet.Statuses.Get("new", nodes.StatusUnit)
			return ok
		})
		if _, err := door.RaiseLevel(); err == nil || !strings.Contains(err.Error(), "picketd on new has not reported its release yet") {
			t.Errorf("without the Report: %v", err)
		}
		if ready := agenttest.ConditionOf(door.Loop.NodeObject("new"), corev1.NodeReady); ready.Reason != "NodeStatusNeverUpdated" {
			t.Errorf("without the Report: %+v", ready)
		}
		release()
		f.Within(2*time.Minute, "the host is Ready", func() bool { return door.NodeReady("new") == corev1.ConditionTrue })
		if s := door.Levels(); s.Next != fleetlevel.Known {
			t.Errorf("with the Report: %+v", s)
		}
	})
}

func TestFinishUpgradeWaitsForTheLastHost(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		one.Becomes(laterLevel)
		f.Within(time.Minute, "it is back", f.AllReady)
		if _, err := one.RaiseLevel(); err == nil || !strings.Contains(err.Error(), "picketd is too old on host-02") {
			t.Errorf("before the host is upgraded: %v", err)
		}
		two.Becomes(laterLevel)
		if _, err := one.RaiseLevel(); err != nil {
			t.Errorf("immediately after the host is upgraded: %v", err)
		}
	})
}

// runsLater has all hosts run a DaemonSet with a later release, and raises the fleet to its level.
func runsLater(f *agenttest.Fleet) {
	f.T.Helper()
	for _, h := range f.Hosts {
		h.Becomes(laterLevel)
	}
	f.Within(time.Minute, "all are of a later release", f.AllReady)
	f.RunWeb(int32(len(f.Hosts)))
	f.FinishUpgrade()
}

// A host comes back with a release that is older than the fleet: it says so and leaves alone what runs, and the fleet goes on without it.
func TestAnOutdatedHost(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		runsLater(f)
		one, three := f.Hosts[0], f.Hosts[2]
		three.Quiet()
		was := three.Running()[0].ID
		three.Becomes(fleetlevel.Known)
		f.Within(time.Minute, "all see it", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.NodeReady("host-03") == corev1.ConditionFalse })
		})
		if told := three.EventsOf("PicketdOutdated"); len(told) != 1 || !strings.Contains(told[0], fmt.Sprint("level ", laterLevel)) {
			t.Errorf("it says %q", told)
		}
		if err := three.Delete(objects.ResourceDaemonSets, "default", "web"); err == nil || !strings.Contains(err.Error(), fmt.Sprint("the fleet is at level ", laterLevel)) {
			t.Errorf("a write through it: %v", err)
		}
		one.Apply(agenttest.WebOf("busybox:2", ""))
		f.Within(time.Minute, "the others are updated", func() bool { return one.Runs("busybox:2") && f.Hosts[1].Runs("busybox:2") })
		if now := three.Running(); len(now) != 1 || now[0].ID != was {
			t.Errorf("it runs %+v", now)
		}
		three.Becomes(laterLevel)
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

// The pods of an outdated host stop when it is deleted or leaves: for that nothing has to be read.
func TestAnOutdatedHostLeaves(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		runsLater(f)
		one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		for _, h := range []*agenttest.FleetHost{two, three} {
			h.Becomes(fleetlevel.Known)
			f.Within(time.Minute, "it says that it is outdated", func() bool { return len(h.EventsOf("PicketdOutdated")) > 0 })
		}
		if err := two.Do(func() error { two.Loop.Hosts.Leaving = true; two.Loop.Hosts.UpdateRemoved(); return nil }); err != nil {
			t.Fatal(err)
		}
		if err := one.Delete(nodes.Resource, "", "host-03"); err != nil {
			t.Fatal(err)
		}
		f.Within(time.Minute, "their pods stop", func() bool { return len(two.Running())+len(three.Running()) == 0 })
	})
}
