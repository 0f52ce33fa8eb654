package trust

import (
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/spec/hostlabels"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// withEphemeralFleet runs doors at the newest level, with the DaemonSet web.
func withEphemeralFleet(t *testing.T, doors int, run func(t *testing.T, f *agenttest.Fleet)) {
	t.Helper()
	agenttest.WithFleet(t, doors, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(int32(doors))
		run(t, f)
	})
}

// expectFleetOf waits until all running hosts show that many Nodes and ready pods, and no problem.
func expectFleetOf(f *agenttest.Fleet, hosts int, limit time.Duration) {
	f.T.Helper()
	f.Within(limit, "only the running hosts are shown", func() bool {
		return f.Everywhere(func(h *agenttest.FleetHost) bool {
			return h.Loop.Cache.Len(nodes.Resource) == hosts && h.WebReady(int32(hosts), int32(hosts))
		})
	})
	f.ExpectNoProblem(time.Minute)
}

func TestEphemeralHostLeavesAtShutdown(t *testing.T) {
	withEphemeralFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		door, spot := f.Hosts[0], f.AddEphemeral("spot-1", agenttest.OneDay)
		expectFleetOf(f, 3, time.Minute)
		door.Label("spot-1", "zone", "a")
		for _, h := range f.Hosts {
			if h.Loop.NodeObject("spot-1").Labels[hostlabels.Ephemeral] != "true" || h.Loop.NodeObject("host-01").Labels[hostlabels.Ephemeral] != "" {
				t.Errorf("%s does not label exactly the ephemeral host", h.Config.Node.Name)
			}
		}
		if err := door.ChangeNodeOf("host-02", func(n *corev1.Node) { n.Labels[hostlabels.Ephemeral] = "true" }); err == nil {
			t.Error("a user labelled a permanent host as ephemeral")
		}

		container := spot.Running()[0].ID
		spot.Kill()
		time.Sleep(time.Minute)
		if is := door.NodeReady("spot-1"); is != corev1.ConditionUnknown {
			t.Errorf("while only picketd is stopped, Ready is %s", is)
		}
		spot.Boot()
		expectFleetOf(f, 3, time.Minute)
		if spot.Running()[0].ID != container {
			t.Error("a restart of picketd replaced the container")
		}

		spot.PowerOff()
		expectFleetOf(f, 2, 2*time.Second)
		time.Sleep(time.Minute)
		spot.Boot()
		expectFleetOf(f, 3, time.Minute)
		if labels := door.Loop.NodeObject("spot-1").Labels; labels["zone"] != "a" {
			t.Errorf("after a reboot its labels are %v", labels)
		}
	})
}

func TestVanishedEphemeralHostHoldsNoUpdate(t *testing.T) {
	for name, annotations := range map[string]string{
		"Count": `{picket.io/unreachable: Count}`,
		"waves": `{picket.io/unreachable: Count, picket.io/waves: "kubernetes.io/hostname=host-01"}`,
	} {
		t.Run(name, func(t *testing.T) {
			withEphemeralFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
				spot := f.AddEphemeral("spot-1", agenttest.OneDay)
				expectFleetOf(f, 3, time.Minute)
				spot.PowerCut()
				f.Hosts[0].Apply(strings.Replace(agenttest.WebOf("busybox:2", ""), "name: web", "name: web, annotations: "+annotations, 1))
				time.Sleep(cluster.EphemeralReapAfter - time.Second)
				if f.Hosts[0].Runs("busybox:2") {
					t.Error("the update did not wait for the host")
				}
				f.RollsOut(time.Minute, "busybox:2", 1)
				expectFleetOf(f, 2, time.Minute)
				if s := f.Hosts[0].Loop.Fleet.Membership.Stats(); s.Missing != 0 || s.Listed != 2 {
					t.Errorf("the metrics have %d members, %d of them missing", s.Listed, s.Missing)
				}
			})
		})
	}
}

func TestPartitionedEphemeralHostReturns(t *testing.T) {
	longtest.SkipIfShort(t)
	withEphemeralFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		spot := f.AddEphemeral("spot-1", agenttest.OneDay)
		expectFleetOf(f, 4, time.Minute)
		container, doors := spot.Running()[0].ID, agenttest.NamesOf(f.Hosts[:3])

		f.Net.Partition(doors[:1], []string{doors[1], doors[2], "spot-1"})
		time.Sleep(2 * cluster.EphemeralReapAfter)
		if s, _ := f.Hosts[0].Loop.Fleet.Roster.Standing("spot-1"); s.State != cluster.RosterMember {
			t.Errorf("an isolated door marked the host as %s", s.State)
		}
		f.Net.Heal()
		expectFleetOf(f, 4, time.Minute)

		f.Net.Partition(doors, []string{"spot-1"})
		time.Sleep(2 * cluster.EphemeralReapAfter)
		if door := f.Hosts[0]; door.NodeReady("spot-1") != "none" || !door.PodReport().OK {
			t.Errorf("the host is not removed: %+v", door.PodReport().Problems)
		}
		f.Net.Heal()
		expectFleetOf(f, 4, time.Minute)
		if running := spot.Running(); len(running) != 1 || running[0].ID != container {
			t.Error("the container was replaced")
		}
	})
}

func TestIsolatedDoorWaitsForItsPool(t *testing.T) {
	withEphemeralFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		pool := []*agenttest.FleetHost{f.AddEphemeral("spot-1", agenttest.OneDay), f.AddEphemeral("spot-2", agenttest.OneDay)}
		expectFleetOf(f, 3, time.Minute)
		for _, h := range pool {
			h.PowerCut()
		}
		time.Sleep(3 * cluster.EphemeralReapAfter)
		if s, _ := f.Hosts[0].Loop.Fleet.Roster.Standing("spot-1"); s.State != cluster.RosterMember {
			t.Errorf("an isolated door marked the host as %s", s.State)
		}
		time.Sleep(20 * time.Minute)
		expectFleetOf(f, 1, 10*time.Minute)
	})
}

func TestNameOfEphemeralHostIsReused(t *testing.T) {
	longtest.SkipIfShort(t)
	withEphemeralFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		for _, pause := range []time.Duration{0, 0, 3 * agenttest.OneDay} {
			f.SkipTime(pause)
			f.Within(time.Minute, "the doors are ready", f.AllReady)
			spot := f.AddEphemeral("spot-1", time.Hour)
			expectFleetOf(f, 3, time.Minute)
			f.Within(10*time.Second, "the Node is that of the new host", func() bool {
				return f.Everywhere(func(h *agenttest.FleetHost) bool {
					return h.Loop.NodeObject("spot-1").CreationTimestamp.Unix() == spot.Loop.NodeObject("spot-1").CreationTimestamp.Unix()
				})
			})
			for _, h := range f.Up() {
				if labels := h.Loop.NodeObject("spot-1").Labels; labels["zone"] != "" {
					t.Errorf("on %s the new host inherits %v", h.Config.Node.Name, labels)
				}
			}
			f.Hosts[0].Label("spot-1", "zone", "a")
			f.Within(3*time.Minute, "the new host has its own label", func() bool {
				return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.Loop.NodeObject("spot-1").Labels["zone"] == "a" })
			})
			spot.Loop.Hosts.ReportProblem(t.Context(), condition.AuditLogFailed, "Test", "raises the generation of its Report")
			time.Sleep(time.Second)
			spot.PowerCut()
			expectFleetOf(f, 2, 2*cluster.EphemeralReapAfter)
		}
	})
}

func TestAbsentHostRestoresNoForgottenNames(t *testing.T) {
	longtest.SkipIfShort(t)
	withEphemeralFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		door, absent := f.Hosts[0], f.Hosts[2]
		left, reaped, member := f.AddEphemeral("spot-1", agenttest.OneDay), f.AddEphemeral("spot-2", agenttest.OneDay), f.AddEphemeral("spot-3", agenttest.OneDay)
		door.Label("spot-1", "zone", "a")
		left.PowerOff()
		reaped.PowerCut()
		expectFleetOf(f, 4, 2*cluster.EphemeralReapAfter)
		own, ownErr := member.Loop.Fleet.Roster.Say("spot-3", cluster.RosterMember)
		reaping, err := door.Loop.Fleet.Roster.Say("spot-2", cluster.RosterReaped)
		if err := errors.Join(ownErr, err); err != nil {
			t.Fatal(err)
		}
		for _, h := range f.Hosts[:3] { // this notice is not gossiped
			if _, _, err := h.Loop.Fleet.Roster.Merge([]cluster.Notice{own}); err != nil {
				t.Fatal(err)
			}
		}
		member.PowerCut()
		time.Sleep(20 * time.Second)
		door.Apply(agenttest.WebOf("busybox:2", "")) // excludes spot-3
		f.RollsOut(time.Minute, "busybox:2", 1)
		absent.Kill()
		f.SkipTime(30 * agenttest.OneDay)
		time.Sleep(2 * time.Minute)
		if _, refused, err := door.Loop.Fleet.Roster.Merge([]cluster.Notice{own, reaping}); err != nil || refused.Stale != 2 {
			t.Errorf("of two expired notices, as from a host with a wrong clock, it refuses %+v: %v", refused, err)
		}
		absent.Boot()
		time.Sleep(5 * time.Minute)
		expectFleetOf(f, 3, time.Minute)
		for _, h := range f.Up() {
			if found := tracesOf(h, "spot-"); len(found) > 0 {
				t.Errorf("%s keeps %v", h.Config.Node.Name, found)
			}
		}
	})
}

func TestDeletedEphemeralHostStaysDeleted(t *testing.T) {
	withEphemeralFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		door, spot := f.Hosts[0], f.AddEphemeral("spot-1", pki.EphemeralValidity)
		door.Label("spot-1", "zone", "a")
		if err := door.Delete(nodes.Resource, "", "spot-1"); err != nil {
			t.Fatal(err)
		}
		issued := pki.Issued(spot.Leaf())
		spot.Kill()
		f.SkipTime(2 * pki.EphemeralValidity)
		if !door.Loop.Fleet.Roster.Refused("spot-1", issued) {
			t.Error("a renewal of the deleted host's certificate is accepted")
		}
		if err := door.Loop.Fleet.Admit(t.Context(), "spot-1"); err == nil || !strings.Contains(err.Error(), "picket join") {
			t.Errorf("admitting an expired host: %v", err)
		}
		f.SkipTime(30 * agenttest.OneDay)
		time.Sleep(3 * time.Minute)
		if found := tracesOf(door, "spot-"); len(found) > 0 {
			t.Errorf("the door keeps %v", found)
		}
	})
}

func TestEphemeralHostIsDeletedOnAFullDisk(t *testing.T) {
	withEphemeralFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		door := f.Hosts[0]
		f.AddEphemeral("spot-1", agenttest.OneDay)
		door.Label("spot-1", "zone", "a")
		if err := door.Loop.Fleet.DB.Close(); err != nil { // all writes fail
			t.Fatal(err)
		}
		if err := door.Delete(nodes.Resource, "", "spot-1"); err != nil {
			t.Fatal(err)
		}
		if o, ok := door.Loop.Store.Get(objects.Key(manifest.Ref{Kind: manifest.KindNode, Name: "spot-1"})); !ok || strings.Contains(string(o.Body), "zone") {
			t.Errorf("the stored Node is %s", o.Body)
		}
	})
}

func TestRenewedEphemeralHostIsNotForgotten(t *testing.T) {
	withEphemeralFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		door := f.Hosts[0]
		renewing(f)
		door.Certify(true)
		f.SkipTime(time.Minute)
		spot := f.AddEphemeral("spot-1", pki.EphemeralValidity)
		if warning := spot.Trust.ExpiryWarning(); warning != "" {
			t.Errorf("a new host warns: %s", warning)
		}
		f.SkipTime(6 * agenttest.OneDay)
		first := spot.Leaf()
		time.Sleep(agent.RenewalInterval + time.Minute)
		f.SkipTime(time.Until(first.NotAfter.Add(2 * agenttest.OneDay)))
		time.Sleep(2 * time.Minute)
		expectFleetOf(f, 2, time.Minute)
		if labels := door.Loop.NodeObject("spot-1").Labels; labels[hostlabels.Ephemeral] != "true" || labels["disktype"] != "ssd" {
			t.Errorf("its labels are %v", labels)
		}
	})
}
