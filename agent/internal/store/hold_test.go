package store

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/runtime/runtimetest"
)

// earlyLevel is that of a release that cannot run beside this one. Package upgrade tests the real programs of such releases.
const earlyLevel = fleetlevel.Previous - 1

// withHalfUpgradedFleet runs f with two doors and a plain host that run web at earlyLevel. Only host-02 is not upgraded yet.
func withHalfUpgradedFleet(t *testing.T, f func(t *testing.T, f *agenttest.Fleet)) {
	t.Helper()
	agenttest.WithFleetAt(t, earlyLevel, 2, func(t *testing.T, fleet *agenttest.Fleet) {
		fleet.Add("host-03", false)
		fleet.RunWeb(3)
		fleet.Hosts[1].Becomes(earlyLevel)
		fleet.Hosts[0].After(time.Minute)
		f(t, fleet)
	})
}

func awaitEndOfHold(f *agenttest.Fleet) {
	f.T.Helper()
	f.Within(10*time.Second, "the hold ends", func() bool {
		return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.Levels().Hold == nil })
	})
}

func TestUpgradedHostsWaitForTheLastOne(t *testing.T) {
	withHalfUpgradedFleet(t, func(t *testing.T, f *agenttest.Fleet) {
		one, two, plain := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		containers := f.ContainerIDs()
		for _, h := range []*agenttest.FleetHost{one, plain} {
			if hold := h.Levels().Hold; hold == nil || !slices.Equal(hold.Hosts, []string{"host-02"}) {
				t.Errorf("%s has the hold %v", h.Config.Node.Name, hold)
			}
			if events := h.EventsOf(reasons.UpgradeIncomplete); len(events) != 1 || !strings.Contains(events[0], "host-02") {
				t.Errorf("%s has the events %q", h.Config.Node.Name, events)
			}
		}

		agenttest.ExpectErrorText(t, one.TryApply(agenttest.WebOf("busybox:2", "")), "upgrade picketd on host-02")
		agenttest.ExpectErrorText(t, one.Delete(objects.ResourceDaemonSets, "default", "web"), "upgrade picketd on host-02")

		two.Becomes(fleetlevel.Known)
		awaitEndOfHold(f)
		if one.After(time.Minute); len(containers) != 3 || !slices.Equal(f.ContainerIDs(), containers) {
			t.Errorf("the containers %q were replaced by %q", containers, f.ContainerIDs())
		}

		one.Apply(agenttest.WebOf("busybox:2", ""))
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

// The first release stored no digests. A door without the pod must not take the tag for one that no host runs.
func TestAnUpgradeNeedsNoRegistryForThePodOfAnotherHost(t *testing.T) {
	agenttest.WithFleetAt(t, earlyLevel, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		var registry runtimetest.Tags
		digest := registry.Move("busybox", "1")
		for _, h := range f.Hosts {
			h.Fake.UseTags(&registry)
			h.Fake.SetPresent("busybox", digest)
		}
		one.Apply(agenttest.WebOf("busybox", "nodeName: host-02"))
		f.Within(time.Minute, "web runs", one.RolledOut)
		one.After(time.Minute)

		two.Becomes(earlyLevel)
		one.After(time.Minute)
		f.Must(one.Do(func() error {
			hold := one.Loop.Hold
			one.Loop.Hold = nil
			one.Loop.Tags.WriteImages(agenttest.Web, 1, objects.Images{}, "picketd")
			one.Loop.Hold = hold
			return nil
		}))

		registry.SetAway(true)
		one.Becomes(fleetlevel.Known)
		one.After(10 * time.Second)
		two.Becomes(fleetlevel.Known)
		awaitEndOfHold(f)

		one.After(time.Minute)
		if why := one.Why().Rollout; why.State != reasons.Complete {
			t.Errorf("picket why shows: %s", why.Message)
		}
	})
}

// A door of the early release still accepts changes.
func TestAChangeDuringAHoldWaits(t *testing.T) {
	withHalfUpgradedFleet(t, func(t *testing.T, f *agenttest.Fleet) {
		one, two, plain := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		f.Must(two.Do(func() error {
			two.Loop.Hold = nil
			_, _, err := two.Loop.FileSync.WriteFile("/m/web.yaml", state.AppliedFile{}, two.Objects(agenttest.WebOf("busybox:2", "")))
			return err
		}))

		if two.After(10 * time.Minute); !f.SameStores() || !one.Runs("busybox:1") || !plain.Runs("busybox:1") {
			t.Errorf("the change has not arrived, or has replaced a pod:\n%s", f.Report())
		}

		two.Becomes(fleetlevel.Known)
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

// A restarted host sends no status of a DaemonSet during a hold. That must not lead to the advice to delete that host.
func TestStatusDuringAHoldNamesOnlyTheUpgrade(t *testing.T) {
	withHalfUpgradedFleet(t, func(t *testing.T, f *agenttest.Fleet) {
		one := f.Hosts[0]
		for _, h := range f.Hosts {
			h.Kill()
		}
		for _, h := range f.Hosts {
			h.Boot()
		}
		one.After(time.Minute)

		why, err := one.Backend().Why(t.Context(), agenttest.Web)
		f.Must(err)
		if !strings.Contains(why.Rollout.Message, "upgrade picketd on host-02") || why.Rollout.Command != "picket status" {
			t.Errorf("picket why shows %+v", why.Rollout)
		}

		level := one.Levels()
		sets := []report.DaemonSet{{DaemonSet: one.DaemonSet("web"), Why: why}}
		status := report.Build(report.Input{Level: &level, DaemonSets: sets})
		status.Conclude(t.Context(), sets, nil, time.Now()) // as for Ansible
		if len(status.Problems) != 1 || status.Problems[0].Reason != reasons.UpgradeIncomplete {
			t.Errorf("picket status shows %+v", status.Problems)
		}
	})
}

func TestDaemonsReturnAfterARebootDuringAHold(t *testing.T) {
	withHalfUpgradedFleet(t, func(_ *testing.T, f *agenttest.Fleet) {
		plain := f.Hosts[2]
		plain.PowerCut()
		plain.Boot()
		f.Within(time.Minute, "web runs again", func() bool { return len(plain.Running()) == 1 && plain.Levels().Hold != nil })
	})
}

func TestDeletingTheLastHostEndsAHold(t *testing.T) {
	withHalfUpgradedFleet(t, func(_ *testing.T, f *agenttest.Fleet) {
		f.Hosts[1].PowerCut()
		f.Hosts[0].After(time.Minute)
		f.Must(f.Hosts[0].Delete(nodes.Resource, "", "host-02"))
		awaitEndOfHold(f)
	})
}
