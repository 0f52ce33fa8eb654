package workload

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/progress"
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
			agenttest.WithJobs(t, 2, 3, func(_ *testing.T, f *agenttest.JobFleet) {
				f.RunWeb(5)
				f.Net.Drop(drop)
				time.Sleep(time.Minute)
				f.Hosts[0].Apply(agenttest.WebOf("busybox:2", ""))
				f.RollsOut(time.Minute, "busybox:2", 1)
			})
		})
	}
}

// updatesExcept waits until an image is available on all hosts but one, with one turn at a time.
func updatesExcept(f *agenttest.Fleet, broken *agenttest.FleetHost, limit time.Duration, image string) {
	f.T.Helper()
	f.Within(limit, image+" runs on the other hosts", func() bool {
		if now := f.Updating(); len(now) > 1 {
			f.T.Fatalf("%v update at a time", now)
		}
		return f.Everywhere(func(h *agenttest.FleetHost) bool { return h == broken || h.Runs(image) && h.Own().Available })
	})
}

func TestUpdateEndsBesideAHalfBrokenHost(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, inject := range agenttest.HalfBreak {
		t.Run(name, func(t *testing.T) {
			agenttest.WithJobs(t, 2, 2, func(t *testing.T, f *agenttest.JobFleet) {
				door, broken := f.Hosts[0], f.Hosts[2]
				f.RunWeb(4)
				repair := inject(f.Fleet, broken)
				door.Apply(agenttest.WebOf("busybox:2", ""))
				updatesExcept(f.Fleet, broken, 3*progress.LateAfter, "busybox:2")
				if host := door.Why().Hosts[2]; !strings.Contains(host.Message, "unresponsive since") || !broken.Runs("busybox:1") {
					t.Errorf("picket why shows %+v", host)
				}

				door.Apply(agenttest.WebOf("busybox:3", ""))
				updatesExcept(f.Fleet, broken, progress.LateAfter/2, "busybox:3") // without a second wait

				door.Apply(agenttest.TaskOf("", "", ""))
				for _, h := range slices.Delete(slices.Clone(f.Hosts), 2, 3) {
					f.ExitTask(h, 0)
				}
				f.Within(time.Minute, "the Job is complete", func() bool { return strings.HasPrefix(door.TaskSummary(), "Complete/") })

				repair()
				f.RollsOut(2*time.Minute, "busybox:3", 1)
				f.Within(time.Minute, "all show four ready pods", func() bool {
					return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.DaemonSet("web").Status.NumberReady == 4 })
				})
			})
		})
	}
}

func TestHalfBrokenHostThatIsNotSelected(t *testing.T) {
	agenttest.WithJobs(t, 4, 0, func(_ *testing.T, f *agenttest.JobFleet) {
		door, broken := f.Hosts[0], f.Hosts[1]
		const elsewhere = "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: " +
			"[{matchFields: [{key: metadata.name, operator: NotIn, values: [host-02]}]}]}}}"
		observed := func() bool { ds := door.DaemonSet("web"); return ds.Status.ObservedGeneration == ds.Generation }
		defer broken.RejectStateWrites()()
		door.Apply(agenttest.WebOf("busybox:1", elsewhere))
		f.Within(3*progress.LateAfter, "the creation is complete", func() bool { return observed() && door.WebReady(3, 3) })
		door.Apply(agenttest.WebOf("busybox:2", elsewhere))
		updatesExcept(f.Fleet, broken, progress.LateAfter, "busybox:2")
		f.Within(time.Second, "the update is complete", observed)
	})
}

// The host has acknowledged the version, and breaks while it waits for its wave.
func TestHostBreaksDuringAHold(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, inject := range agenttest.HalfBreak {
		t.Run(name, func(t *testing.T) {
			agenttest.WithJobs(t, 4, 0, func(t *testing.T, f *agenttest.JobFleet) {
				const waves = `picket.io/waves: "kubernetes.io/hostname=host-01", picket.io/wave-soak: Hold`
				door, broken := f.Hosts[0], f.Hosts[2]
				f.RunWeb(4)
				door.Apply(agenttest.WebUpdating("busybox:2", "1", waves))
				f.Within(time.Minute, "the canary is updated", func() bool { return door.Runs("busybox:2") })
				time.Sleep(time.Minute)
				defer inject(f.Fleet, broken)()
				time.Sleep(time.Minute)
				_, err := door.Promote(false)
				agenttest.MustSucceed(t, err)
				updatesExcept(f.Fleet, broken, time.Minute, "busybox:2")
			})
		})
	}
}

// The door receives nothing from the other hosts, so it must not take them for broken and update alone.
func TestHalfBrokenDoorDoesNotContinueAlone(t *testing.T) {
	agenttest.WithJobs(t, 3, 0, func(t *testing.T, f *agenttest.JobFleet) {
		door := f.Hosts[0]
		f.RunWeb(3)
		agenttest.HalfBreak["has no connections"](f.Fleet, door)
		door.Apply(agenttest.WebOf("busybox:2", ""))
		time.Sleep(2 * time.Minute)
		if r := door.Why().Rollout; !door.Runs("busybox:1") || !strings.Contains(r.Message, "host-02, host-03") || !strings.HasPrefix(r.Command, "picket status") {
			t.Errorf("picket why shows %+v", r)
		}
	})
}

func TestMinorityContinuesAfterThePrintedCommand(t *testing.T) {
	agenttest.WithJobs(t, 5, 0, func(t *testing.T, f *agenttest.JobFleet) {
		door, second := f.Hosts[0], f.Hosts[1]
		f.RunWeb(5)
		updateCanary(f.Fleet, canaryFirst("busybox:2", "Hold", ""), "busybox:2")
		for _, h := range f.Hosts[2:] {
			h.Kill()
		}
		time.Sleep(time.Minute)
		_, err := door.Promote(false)
		agenttest.MustSucceed(t, err)
		onlyOn(f.Fleet, time.Minute, "busybox:2", "host-01")
		r := door.Why().Rollout
		if !strings.Contains(r.Message, "3 of 5 hosts are unreachable") || !strings.HasPrefix(r.Command, "picket delete node host-03  #") {
			t.Fatalf("picket why shows %+v", r)
		}
		agenttest.MustSucceed(t, door.Delete(nodes.Resource, "", "host-03"))
		f.Within(time.Minute, "the next wave begins", func() bool { return second.Runs("busybox:2") })
	})
}
