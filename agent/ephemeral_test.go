package agent

import (
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
)

const oneDay = 24 * time.Hour

// withEphemeralFleet runs doors at the newest level, with the DaemonSet web.
func withEphemeralFleet(t *testing.T, doors int, run func(t *testing.T, f *testFleet)) {
	t.Helper()
	withFleet(t, doors, func(t *testing.T, f *testFleet) {
		f.guard()
		f.runWeb(int32(doors))
		run(t, f)
	})
}

// addEphemeral starts an ephemeral host, and waits until all hosts show it.
func (f *testFleet) addEphemeral(name string, validity time.Duration) *fleetHost {
	f.t.Helper()
	h := f.prepare(name, false)
	pair, err := f.authority.IssueHost(pki.Host{Node: name, Ephemeral: true, Validity: validity}, time.Now())
	if err == nil {
		err = pki.HostKit{CA: f.authority.TrustedPEM(), Pair: pair}.Write(h.cfg.API.PKI, true)
	}
	if err != nil {
		f.t.Fatal(err)
	}
	f.hosts = append(f.hosts, h)
	h.boot()
	f.within(time.Minute, name+" is ready", f.allReady)
	return h
}

// expectFleetOf waits until all running hosts show that many Nodes and ready pods, and no problem.
func (f *testFleet) expectFleetOf(hosts int, limit time.Duration) {
	f.t.Helper()
	f.within(limit, "only the running hosts are shown", func() bool {
		return f.everywhere(func(h *fleetHost) bool {
			return h.loop.Cache.Len(nodes.Resource) == hosts && h.webReady(int32(hosts), int32(hosts))
		})
	})
	f.expectNoProblem(time.Minute)
}

// skipTime stops the running hosts for a time. That costs much less than letting them idle.
func (f *testFleet) skipTime(d time.Duration) {
	running := f.up()
	for _, h := range running {
		h.kill()
	}
	time.Sleep(d)
	for _, h := range running {
		h.boot()
	}
}

func (h *fleetHost) label(node, key, value string) {
	h.t.Helper()
	if err := h.changeNodeOf(node, func(n *corev1.Node) { n.Labels[key] = value }); err != nil {
		h.t.Fatal(err)
	}
}

func TestEphemeralHostLeavesAtShutdown(t *testing.T) {
	withEphemeralFleet(t, 2, func(t *testing.T, f *testFleet) {
		door, spot := f.hosts[0], f.addEphemeral("spot-1", oneDay)
		f.expectFleetOf(3, time.Minute)
		door.label("spot-1", "zone", "a")
		for _, h := range f.hosts {
			if h.loop.NodeObject("spot-1").Labels[nodes.LabelEphemeral] != "true" || h.loop.NodeObject("host-01").Labels[nodes.LabelEphemeral] != "" {
				t.Errorf("%s does not label exactly the ephemeral host", h.cfg.Node.Name)
			}
		}
		if err := door.changeNodeOf("host-02", func(n *corev1.Node) { n.Labels[nodes.LabelEphemeral] = "true" }); err == nil {
			t.Error("a user labelled a permanent host as ephemeral")
		}

		container := spot.running()[0].ID
		spot.kill()
		time.Sleep(time.Minute)
		if is := door.nodeReady("spot-1"); is != corev1.ConditionUnknown {
			t.Errorf("while only picketd is stopped, Ready is %s", is)
		}
		spot.boot()
		f.expectFleetOf(3, time.Minute)
		if spot.running()[0].ID != container {
			t.Error("a restart of picketd replaced the container")
		}

		spot.powerOff()
		f.expectFleetOf(2, 2*time.Second)
		time.Sleep(time.Minute)
		spot.boot()
		f.expectFleetOf(3, time.Minute)
		if labels := door.loop.NodeObject("spot-1").Labels; labels["zone"] != "a" {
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
			withEphemeralFleet(t, 2, func(t *testing.T, f *testFleet) {
				spot := f.addEphemeral("spot-1", oneDay)
				f.expectFleetOf(3, time.Minute)
				spot.powerCut()
				f.hosts[0].apply(strings.Replace(webOf("busybox:2", ""), "name: web", "name: web, annotations: "+annotations, 1))
				time.Sleep(cluster.EphemeralReapAfter - time.Second)
				if f.hosts[0].runs("busybox:2") {
					t.Error("the update did not wait for the host")
				}
				f.rollsOut(time.Minute, "busybox:2", 1)
				f.expectFleetOf(2, time.Minute)
				if s := f.hosts[0].loop.Fleet.Membership.Stats(); s.Missing != 0 || s.Listed != 2 {
					t.Errorf("the metrics have %d members, %d of them missing", s.Listed, s.Missing)
				}
			})
		})
	}
}

func TestPartitionedEphemeralHostReturns(t *testing.T) {
	longtest.SkipIfShort(t)
	withEphemeralFleet(t, 3, func(t *testing.T, f *testFleet) {
		spot := f.addEphemeral("spot-1", oneDay)
		f.expectFleetOf(4, time.Minute)
		container, doors := spot.running()[0].ID, namesOf(f.hosts[:3])

		f.net.Partition(doors[:1], []string{doors[1], doors[2], "spot-1"})
		time.Sleep(2 * cluster.EphemeralReapAfter)
		if s, _ := f.hosts[0].loop.Fleet.Roster.Standing("spot-1"); s.State != cluster.RosterMember {
			t.Errorf("an isolated door marked the host as %s", s.State)
		}
		f.net.Heal()
		f.expectFleetOf(4, time.Minute)

		f.net.Partition(doors, []string{"spot-1"})
		time.Sleep(2 * cluster.EphemeralReapAfter)
		if door := f.hosts[0]; door.nodeReady("spot-1") != "none" || !door.podReport().OK {
			t.Errorf("the host is not removed: %+v", door.podReport().Problems)
		}
		f.net.Heal()
		f.expectFleetOf(4, time.Minute)
		if running := spot.running(); len(running) != 1 || running[0].ID != container {
			t.Error("the container was replaced")
		}
	})
}

func TestIsolatedDoorWaitsForItsPool(t *testing.T) {
	withEphemeralFleet(t, 1, func(t *testing.T, f *testFleet) {
		pool := []*fleetHost{f.addEphemeral("spot-1", oneDay), f.addEphemeral("spot-2", oneDay)}
		f.expectFleetOf(3, time.Minute)
		for _, h := range pool {
			h.powerCut()
		}
		time.Sleep(3 * cluster.EphemeralReapAfter)
		if s, _ := f.hosts[0].loop.Fleet.Roster.Standing("spot-1"); s.State != cluster.RosterMember {
			t.Errorf("an isolated door marked the host as %s", s.State)
		}
		time.Sleep(20 * time.Minute)
		f.expectFleetOf(1, 10*time.Minute)
	})
}

func TestEphemeralHostIsPermanentBelowLevel7(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		f.addEphemeral("spot-1", time.Hour).powerOff()
		f.skipTime(3 * oneDay)
		time.Sleep(2 * cluster.EphemeralReapAfter)
		if is := f.hosts[0].nodeReady("spot-1"); is != corev1.ConditionUnknown {
			t.Errorf("Ready is %s", is)
		}
	})
}

func TestNameOfEphemeralHostIsReused(t *testing.T) {
	longtest.SkipIfShort(t)
	withEphemeralFleet(t, 2, func(t *testing.T, f *testFleet) {
		for _, pause := range []time.Duration{0, 0, 3 * oneDay} {
			f.skipTime(pause)
			f.within(time.Minute, "the doors are ready", f.allReady)
			spot := f.addEphemeral("spot-1", time.Hour)
			f.expectFleetOf(3, time.Minute)
			f.within(10*time.Second, "the Node is that of the new host", func() bool {
				return f.everywhere(func(h *fleetHost) bool {
					return h.loop.NodeObject("spot-1").CreationTimestamp.Unix() == spot.loop.NodeObject("spot-1").CreationTimestamp.Unix()
				})
			})
			for _, h := range f.up() {
				if labels := h.loop.NodeObject("spot-1").Labels; labels["zone"] != "" {
					t.Errorf("on %s the new host inherits %v", h.cfg.Node.Name, labels)
				}
			}
			f.hosts[0].label("spot-1", "zone", "a")
			f.within(3*time.Minute, "the new host has its own label", func() bool {
				return f.everywhere(func(h *fleetHost) bool { return h.loop.NodeObject("spot-1").Labels["zone"] == "a" })
			})
			spot.loop.hosts.ReportProblem(t.Context(), condition.AuditLogFailed, "Test", "raises the generation of its Report")
			time.Sleep(time.Second)
			spot.powerCut()
			f.expectFleetOf(2, 2*cluster.EphemeralReapAfter)
		}
	})
}

func TestAbsentHostRestoresNoForgottenNames(t *testing.T) {
	longtest.SkipIfShort(t)
	withEphemeralFleet(t, 3, func(t *testing.T, f *testFleet) {
		door, absent := f.hosts[0], f.hosts[2]
		left, reaped, member := f.addEphemeral("spot-1", oneDay), f.addEphemeral("spot-2", oneDay), f.addEphemeral("spot-3", oneDay)
		door.label("spot-1", "zone", "a")
		left.powerOff()
		reaped.powerCut()
		f.expectFleetOf(4, 2*cluster.EphemeralReapAfter)
		own, ownErr := member.loop.Fleet.Roster.Say("spot-3", cluster.RosterMember)
		reaping, err := door.loop.Fleet.Roster.Say("spot-2", cluster.RosterReaped)
		if err := errors.Join(ownErr, err); err != nil {
			t.Fatal(err)
		}
		for _, h := range f.hosts[:3] { // this notice is not gossiped
			if _, _, err := h.loop.Fleet.Roster.Merge([]cluster.Notice{own}); err != nil {
				t.Fatal(err)
			}
		}
		member.powerCut()
		time.Sleep(20 * time.Second)
		door.apply(webOf("busybox:2", "")) // excludes spot-3
		f.rollsOut(time.Minute, "busybox:2", 1)
		absent.kill()
		f.skipTime(30 * oneDay)
		time.Sleep(2 * time.Minute)
		if _, refused, err := door.loop.Fleet.Roster.Merge([]cluster.Notice{own, reaping}); err != nil || refused.Stale != 2 {
			t.Errorf("of two expired notices, as from a host with a wrong clock, it refuses %+v: %v", refused, err)
		}
		absent.boot()
		time.Sleep(5 * time.Minute)
		f.expectFleetOf(3, time.Minute)
		for _, h := range f.up() {
			if found := h.tracesOf("spot-"); len(found) > 0 {
				t.Errorf("%s keeps %v", h.cfg.Node.Name, found)
			}
		}
	})
}

func TestDeletedEphemeralHostStaysDeleted(t *testing.T) {
	withEphemeralFleet(t, 1, func(t *testing.T, f *testFleet) {
		door, spot := f.hosts[0], f.addEphemeral("spot-1", pki.EphemeralValidity)
		door.label("spot-1", "zone", "a")
		if err := door.delete(nodes.Resource, "", "spot-1"); err != nil {
			t.Fatal(err)
		}
		issued := pki.Issued(spot.leaf())
		spot.kill()
		f.skipTime(2 * pki.EphemeralValidity)
		if !door.loop.Fleet.Roster.Refused("spot-1", issued) {
			t.Error("a renewal of the deleted host's certificate is accepted")
		}
		if err := door.loop.Fleet.Admit(t.Context(), "spot-1"); err == nil || !strings.Contains(err.Error(), "picket join") {
			t.Errorf("admitting an expired host: %v", err)
		}
		f.skipTime(30 * oneDay)
		time.Sleep(3 * time.Minute)
		if found := door.tracesOf("spot-"); len(found) > 0 {
			t.Errorf("the door keeps %v", found)
		}
	})
}

func TestEphemeralHostIsDeletedOnAFullDisk(t *testing.T) {
	withEphemeralFleet(t, 1, func(t *testing.T, f *testFleet) {
		door := f.hosts[0]
		f.addEphemeral("spot-1", oneDay)
		door.label("spot-1", "zone", "a")
		if err := door.loop.Fleet.DB.Close(); err != nil { // all writes fail
			t.Fatal(err)
		}
		if err := door.delete(nodes.Resource, "", "spot-1"); err != nil {
			t.Fatal(err)
		}
		if o, ok := door.loop.Store.Get(objects.Key(manifest.Ref{Kind: manifest.KindNode, Name: "spot-1"})); !ok || strings.Contains(string(o.Body), "zone") {
			t.Errorf("the stored Node is %s", o.Body)
		}
	})
}

func TestRenewedEphemeralHostIsNotForgotten(t *testing.T) {
	withEphemeralFleet(t, 1, func(t *testing.T, f *testFleet) {
		door := f.hosts[0]
		f.renewing()
		door.certify(true)
		f.skipTime(time.Minute)
		spot := f.addEphemeral("spot-1", pki.EphemeralValidity)
		if warning := spot.trust.expiryWarning(); warning != "" {
			t.Errorf("a new host warns: %s", warning)
		}
		f.skipTime(6 * oneDay)
		first := spot.leaf()
		time.Sleep(renewalInterval + time.Minute)
		f.skipTime(time.Until(first.NotAfter.Add(2 * oneDay)))
		time.Sleep(2 * time.Minute)
		f.expectFleetOf(2, time.Minute)
		if labels := door.loop.NodeObject("spot-1").Labels; labels[nodes.LabelEphemeral] != "true" || labels["disktype"] != "ssd" {
			t.Errorf("its labels are %v", labels)
		}
	})
}
