package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/host/progress"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// between reports whether traffic is between two groups of hosts, in either direction.
func between(t clustertest.Traffic, a, b string) bool {
	return strings.Contains(a, t.From) && strings.Contains(b, t.To) || strings.Contains(a, t.To) && strings.Contains(b, t.From)
}

func TestUpdateEndsDespiteBrokenLinks(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, drop := range map[string]func(clustertest.Traffic) bool{
		"a broken pair":     func(t clustertest.Traffic) bool { return between(t, "host-02", "host-03") },
		"a pair with doors": func(t clustertest.Traffic) bool { return between(t, "host-01", "host-04") },
		"one direction":     func(t clustertest.Traffic) bool { return t.From == "host-02" && t.To == "host-03" },
		"large packets":     func(t clustertest.Traffic) bool { return between(t, "host-01", "host-03") && t.Size > 1000 },
		"two sites":         func(t clustertest.Traffic) bool { return between(t, "host-02 host-04", "host-03 host-05") },
	} {
		t.Run(name, func(t *testing.T) {
			withJobs(t, 2, 3, func(_ *testing.T, f *jobFleet) {
				f.runWeb(5)
				f.net.Drop(drop)
				time.Sleep(time.Minute)
				f.hosts[0].apply(webOf("busybox:2", ""))
				f.rollsOut(time.Minute, "busybox:2", 1)
			})
		})
	}
}

// halfBreak has the faults that leave a host alive in gossip. Each returns its repair.
var halfBreak = map[string]func(f *testFleet, h *fleetHost) (repair func()){
	"cannot save": func(_ *testFleet, h *fleetHost) func() { return h.rejectStateWrites() },
	"has no connections": func(f *testFleet, h *fleetHost) func() {
		f.net.Drop(func(t clustertest.Traffic) bool {
			return t.Stream && (t.From == h.cfg.Node.Name || t.To == h.cfg.Node.Name)
		})
		return func() { f.net.Drop(nil) }
	},
}

// updatesExcept waits until an image is available on all hosts but one, with one turn at a time.
func (f *testFleet) updatesExcept(broken *fleetHost, limit time.Duration, image string) {
	f.t.Helper()
	f.within(limit, image+" runs on the other hosts", func() bool {
		if now := f.updating(); len(now) > 1 {
			f.t.Fatalf("%v update at a time", now)
		}
		return f.everywhere(func(h *fleetHost) bool { return h == broken || h.runs(image) && h.own().Available })
	})
}

func TestUpdateEndsBesideAHalfBrokenHost(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, inject := range halfBreak {
		t.Run(name, func(t *testing.T) {
			withJobs(t, 2, 2, func(t *testing.T, f *jobFleet) {
				door, broken := f.hosts[0], f.hosts[2]
				f.runWeb(4)
				repair := inject(f.testFleet, broken)
				door.apply(webOf("busybox:2", ""))
				f.updatesExcept(broken, 3*progress.LateAfter, "busybox:2")
				if host := door.why().Hosts[2]; !strings.Contains(host.Message, "unresponsive since") || !broken.runs("busybox:1") {
					t.Errorf("picket why shows %+v", host)
				}

				door.apply(webOf("busybox:3", ""))
				f.updatesExcept(broken, progress.LateAfter/2, "busybox:3") // without a second wait

				door.apply(taskOf("", "", ""))
				for _, h := range slices.Delete(slices.Clone(f.hosts), 2, 3) {
					f.exitTask(h, 0)
				}
				f.within(time.Minute, "the Job is complete", func() bool { return strings.HasPrefix(door.taskSummary(), "Complete/") })

				repair()
				f.rollsOut(2*time.Minute, "busybox:3", 1)
				f.within(time.Minute, "all show four ready pods", func() bool {
					return f.everywhere(func(h *fleetHost) bool { return h.daemonSet("web").Status.NumberReady == 4 })
				})
			})
		})
	}
}

func TestHalfBrokenHostThatIsNotSelected(t *testing.T) {
	withJobs(t, 4, 0, func(_ *testing.T, f *jobFleet) {
		door, broken := f.hosts[0], f.hosts[1]
		const elsewhere = "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: " +
			"[{matchFields: [{key: metadata.name, operator: NotIn, values: [host-02]}]}]}}}"
		observed := func() bool { ds := door.daemonSet("web"); return ds.Status.ObservedGeneration == ds.Generation }
		defer broken.rejectStateWrites()()
		door.apply(webOf("busybox:1", elsewhere))
		f.within(3*progress.LateAfter, "the creation is complete", func() bool { return observed() && door.webReady(3, 3) })
		door.apply(webOf("busybox:2", elsewhere))
		f.updatesExcept(broken, progress.LateAfter, "busybox:2")
		f.within(time.Second, "the update is complete", observed)
	})
}

// The host has acknowledged the version, and breaks while it waits for its wave.
func TestHostBreaksDuringAHold(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, inject := range halfBreak {
		t.Run(name, func(t *testing.T) {
			withJobs(t, 4, 0, func(t *testing.T, f *jobFleet) {
				const waves = `picket.io/waves: "kubernetes.io/hostname=host-01", picket.io/wave-soak: Hold`
				door, broken := f.hosts[0], f.hosts[2]
				f.runWeb(4)
				door.apply(webUpdating("busybox:2", "1", waves))
				f.within(time.Minute, "the canary is updated", func() bool { return door.runs("busybox:2") })
				time.Sleep(time.Minute)
				defer inject(f.testFleet, broken)()
				time.Sleep(time.Minute)
				_, err := door.promote(false)
				mustSucceed(t, err)
				f.updatesExcept(broken, time.Minute, "busybox:2")
			})
		})
	}
}

// The door receives nothing from the other hosts, so it must not take them for broken and update alone.
func TestHalfBrokenDoorDoesNotContinueAlone(t *testing.T) {
	withJobs(t, 3, 0, func(t *testing.T, f *jobFleet) {
		door := f.hosts[0]
		f.runWeb(3)
		halfBreak["has no connections"](f.testFleet, door)
		door.apply(webOf("busybox:2", ""))
		time.Sleep(2 * time.Minute)
		if r := door.why().Rollout; !door.runs("busybox:1") || !strings.Contains(r.Message, "host-02, host-03") || !strings.HasPrefix(r.Command, "picket status") {
			t.Errorf("picket why shows %+v", r)
		}
	})
}

func TestMinorityContinuesAfterThePrintedCommand(t *testing.T) {
	withJobs(t, 5, 0, func(t *testing.T, f *jobFleet) {
		door, second := f.hosts[0], f.hosts[1]
		f.runWeb(5)
		f.updateCanary(canaryFirst("busybox:2", "Hold", ""), "busybox:2")
		for _, h := range f.hosts[2:] {
			h.kill()
		}
		time.Sleep(time.Minute)
		_, err := door.promote(false)
		mustSucceed(t, err)
		f.onlyOn(time.Minute, "busybox:2", "host-01")
		r := door.why().Rollout
		if !strings.Contains(r.Message, "3 of 5 hosts are unreachable") || !strings.HasPrefix(r.Command, "picket delete node host-03  #") {
			t.Fatalf("picket why shows %+v", r)
		}
		mustSucceed(t, door.delete(nodes.Resource, "", "host-03"))
		f.within(time.Minute, "the next wave begins", func() bool { return second.runs("busybox:2") })
	})
}
