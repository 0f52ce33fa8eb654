package workload

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

var (
	noShortage = hostinfo.Supplies{}
	lowMemory  = hostinfo.Supplies{Memory: hostinfo.Supply{Total: 1 << 30, Free: 1}}
	fewPIDs    = hostinfo.Supplies{PIDs: hostinfo.Supply{Total: 1000, Free: 1}}
)

// updateWithShortage updates the daemon, and lets the canary run short of a resource soon after the new pod has started.
func (f *shipperFleet) updateWithShortage(tag string, supplies hostinfo.Supplies) {
	f.T.Helper()
	f.update(tag, 15*time.Second)
	if !f.canary.Runs("busybox:" + tag) {
		f.T.Fatalf("the canary does not run %s:\n%s", tag, f.Report())
	}
	f.canary.Supply(supplies)
}

func (f *shipperFleet) expectHeldByPressure(tag, condition string) {
	f.T.Helper()
	f.expectHeld(tag, "Host pressure ANOMALY: the host has "+condition)
	if message := f.door.Why().Rollout.Message; !strings.Contains(message, "host-03: the new pod runs, but "+condition+" has begun") {
		f.T.Errorf("the message is %q", message)
	}
	if revisionmeta.HasFailed(f.door.DaemonSet("web")) {
		f.T.Error("the update was rolled back")
	}
}

func TestPressureHoldsUntilItEnds(t *testing.T) {
	for _, c := range []struct {
		condition, policy string
		supplies          hostinfo.Supplies
	}{
		{"DiskPressure", "", agenttest.FullDisk},
		{"MemoryPressure", "Hold", lowMemory},
		{"PIDPressure", "Warn", fewPIDs},
	} {
		t.Run(c.condition, func(t *testing.T) {
			withShippers(t, c.policy, func(t *testing.T, f *shipperFleet) {
				f.updateWithShortage("2", c.supplies)
				f.run(untilClientsFail)
				f.expectHeldByPressure("2", c.condition)

				f.canary.Supply(noShortage)
				f.run(2 * time.Minute)
				f.expectEverywhere("2")
			})
		})
	}
}

// The canary can save nothing after the start of the new pod. It restarts while containerd is down, and later loses the pod.
func TestPressureHoldsOnACanaryThatCannotSave(t *testing.T) {
	withShippers(t, "", func(t *testing.T, f *shipperFleet) {
		evict := func() {
			pod := core.OwnPods(f.canary.Loop.Env)[0]
			_ = f.canary.Do(func() error { return f.canary.Loop.LocalPods.EvictPod(pod.UID, "too large", false) }) // it may fail to save
		}
		f.updateWithShortage("2", agenttest.FullDisk)
		f.canary.RejectStateWrites()
		f.run(untilClientsFail)
		blockedBy(f.protectedFleet.Fleet, f.door, reasons.AnomalyHeld)

		f.canary.Kill()
		f.canary.Fake.SetFail("store", runtime.ErrUnavailable)
		f.canary.Supply(noShortage) // the full disk is that of containerd
		f.canary.Boot()
		f.run(30 * time.Second)
		f.canary.Supply(agenttest.FullDisk)
		f.canary.Fake.SetFail("store", nil)
		f.run(untilClientsFail)
		f.expectHeldByPressure("2", "DiskPressure")

		evict()
		f.run(untilClientsFail + time.Minute)
		f.expectHeldByPressure("2", "DiskPressure")

		f.canary.RejectStateWrites()
		evict()
		f.run(15 * time.Minute)
		for _, h := range f.Hosts {
			if h != f.canary && !h.Runs("busybox:1") {
				t.Fatalf("the change has left the canary:\n%s", f.Report())
			}
		}
	})
}

func TestPressureThatHoldsNothing(t *testing.T) {
	t.Run("from before the change", func(t *testing.T) {
		withShippers(t, "", func(t *testing.T, f *shipperFleet) {
			f.canary.Supply(agenttest.FullDisk) // no periodic measurement precedes the update
			f.update("2", 30*time.Second)
			f.canary.Kill()
			f.canary.Boot()
			f.run(bothSoaks)
			f.awaitImage("busybox:2")
		})
	})
	t.Run("with Ignore", func(t *testing.T) {
		withShippers(t, "Ignore", func(t *testing.T, f *shipperFleet) {
			f.updateWithShortage("2", agenttest.FullDisk)
			f.awaitImage("busybox:2")
		})
	})
}

func TestPressureHoldsNoRemedy(t *testing.T) {
	for name, c := range map[string]struct {
		remedy func(f *shipperFleet)
		image  string
	}{
		"undo":       {func(f *shipperFleet) { undoByAPI(f.protectedFleet.Fleet, f.door) }, "busybox:1"},
		"correction": {func(f *shipperFleet) { f.update("3", 0) }, "busybox:3"},
		"promotion":  {func(f *shipperFleet) { _, err := f.door.Promote(false); f.Must(err) }, "busybox:2"},
	} {
		t.Run(name, func(t *testing.T) {
			withShippers(t, "Hold", func(t *testing.T, f *shipperFleet) {
				f.updateWithShortage("2", agenttest.FullDisk)
				f.run(2 * time.Minute)
				blockedBy(f.protectedFleet.Fleet, f.door, reasons.AnomalyHeld)

				c.remedy(f)
				f.run(bothSoaks)
				f.awaitImage(c.image)
			})
		})
	}
}

// The memory is free for less time than the condition needs to become false.
func TestPressureHoldsACorrectionWithTheSameFault(t *testing.T) {
	withShippers(t, "", func(t *testing.T, f *shipperFleet) {
		f.updateWithShortage("2", lowMemory)
		f.run(time.Minute)

		f.canary.Supply(noShortage)
		f.updateWithShortage("3", lowMemory)
		f.run(untilClientsFail)
		f.expectHeldByPressure("3", "MemoryPressure")
	})
}

// The canary's warning is not taken for the acceptance of an anomaly.
func TestPressureHoldsALaterWave(t *testing.T) {
	withShippers(t, "", func(t *testing.T, f *shipperFleet) {
		f.settings = `picket.io/waves: "1 host; kubernetes.io/hostname=host-04", picket.io/wave-soak: 2m`
		f.update("mute", 150*time.Second)
		f.Named("host-04").Supply(agenttest.FullDisk)
		f.run(3 * time.Minute)
		blockedBy(f.protectedFleet.Fleet, f.door, reasons.AnomalyHeld)
	})
}

// The DaemonSet is new, its host is alone, and its soak time ends between two periodic measurements.
func TestPressureHoldsAShortFirstSoak(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		h.Apply(agenttest.DefaultsOf(agenttest.ProtectOn))
		h.After(time.Minute)

		h.Apply(agenttest.WebUpdating("busybox:1", "1", "picket.io/wave-soak: 3s"))
		h.After(2 * time.Second)
		h.Supply(agenttest.FullDisk)
		h.After(time.Minute)
		blockedBy(f, h, reasons.AnomalyHeld)
	})
}
