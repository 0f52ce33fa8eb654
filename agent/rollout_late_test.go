package agent

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

// lateFault is how the containers of an image fail.
type lateFault struct {
	after   time.Duration
	forGood bool   // after the first crash, each container exits at once
	unready bool   // the readiness probe fails instead
	only    string // the host; "" for all
}

// lateFleet has a door and two plain hosts. Its containers fail while a test waits with until or during.
type lateFleet struct {
	*testFleet
	door, canary *fleetHost
	faults       map[string]lateFault // by image
	crashed      map[string]bool      // by host and image
	unready      sync.Map             // container IDs
}

const (
	lateRollback = `picket.io/on-failure: Rollback, picket.io/progress-deadline: "15"`
	lateHalt     = `picket.io/progress-deadline: "15"`
	lateHold     = `, picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/wave-soak: Hold`
	lateSoak     = `, picket.io/waves: "kubernetes.io/hostname=host-02", picket.io/wave-soak: 10m`
)

var crashEvery14s = lateFault{after: 14 * time.Second}

func lateWeb(image, budget, annotations string) string {
	probe := "{name: web, readinessProbe: {exec: {command: [ready]}, periodSeconds: 2}, image:"
	return strings.Replace(webUpdating(image, budget, annotations), "{name: web, image:", probe, 1)
}

func newLateFleet(fleet *testFleet) *lateFleet {
	f := &lateFleet{testFleet: fleet, door: fleet.hosts[0], canary: fleet.add("host-02", false), faults: map[string]lateFault{}, crashed: map[string]bool{}}
	f.add("host-03", false)
	f.within(time.Minute, "all hosts are ready", f.allReady)
	for _, h := range f.hosts {
		h.fake.SetExec(func(id string, _ runtime.ExecConfig) (int, error) {
			if _, fails := f.unready.Load(id); fails {
				return 1, nil
			}
			return 0, nil
		})
	}
	f.runWeb(3)
	return f
}

func withLateFleet(t *testing.T, test func(t *testing.T, f *lateFleet)) {
	withFleet(t, 1, func(t *testing.T, fleet *testFleet) {
		if _, err := fleet.hosts[0].raiseLevel(); err != nil {
			t.Fatal(err)
		}
		test(t, newLateFleet(fleet))
	})
}

func (f *lateFleet) step() {
	time.Sleep(250 * time.Millisecond)
	for _, h := range f.up() {
		for _, c := range h.running() {
			fault, bad := f.faults[path.Base(c.ImageRef)]
			switch key := h.cfg.Node.Name + c.ImageRef; {
			case !bad, fault.only != "" && fault.only != h.cfg.Node.Name, time.Since(c.StartedAt) < fault.after && !f.crashed[key]:
			case fault.unready:
				f.unready.Store(c.ID, true)
			default:
				f.crashed[key] = fault.forGood
				h.fake.Exit(c.ID, 1)
			}
		}
	}
	synctest.Wait()
}

func (f *lateFleet) until(limit time.Duration, what string, ok func() bool) {
	f.t.Helper()
	for end := time.Now().Add(limit); !ok(); f.step() {
		if time.Now().After(end) {
			f.t.Fatalf("not within %s: %s%s", limit, what, f.describe())
		}
	}
}

func (f *lateFleet) during(period time.Duration, what string, ok func() bool) {
	f.t.Helper()
	for began := time.Now(); time.Since(began) < period; f.step() {
		if !ok() {
			f.t.Fatalf("no longer after %s: %s%s", time.Since(began), what, f.describe())
		}
	}
}

func (f *lateFleet) describe() (text string) {
	for _, h := range f.up() {
		text += fmt.Sprintf("\n%s: %s; %+v", h.cfg.Node.Name, h.own().Reason, h.entries()[web].Memory.Rollout.Watch)
	}
	return text
}

func (f *lateFleet) wants(image string) func() bool {
	return func() bool { return f.door.daemonSet("web").Spec.Template.Spec.Containers[0].Image == image }
}

func (f *lateFleet) completes(image string) {
	f.t.Helper()
	f.until(4*time.Minute, "all hosts run "+image, func() bool {
		return f.wants(image)() && f.everywhere(func(h *fleetHost) bool { return h.runs(image) && h.own().Available }) && f.statusesArrived()
	})
}

func (f *lateFleet) isStuck() bool { return f.canary.own().Stuck }

func (f *lateFleet) reboot(h *fleetHost) {
	h.kill()
	h.fake.Reboot()
	time.Sleep(30 * time.Second)
	h.boot()
	h.after(time.Second)
}

func TestLateFailureIsRolledBack(t *testing.T) {
	longtest.SkipIfShort(t)
	faults := map[string]lateFault{
		"every 14s": crashEvery14s, "every 5s": {after: 5 * time.Second}, "every minute": {after: time.Minute},
		"for good after 14s": {after: 14 * time.Second, forGood: true}, "for good after a minute": {after: time.Minute, forGood: true},
		"unready": {after: time.Minute, unready: true},
	}
	policies := map[string]struct{ budget, waves string }{"no waves": {"1", ""}, "surge": {"0, maxSurge: 1", ""}, "soak": {"2", lateSoak}, "hold": {"1", lateHold}}
	for name, fault := range faults {
		for policy, p := range policies {
			t.Run(name+", "+policy, func(t *testing.T) {
				if fault != crashEvery14s {
					longtest.SkipUnlessEnabled(t)
				}
				withLateFleet(t, func(t *testing.T, f *lateFleet) {
					f.faults["busybox:2"] = fault
					before := f.door.running()[0].ID
					f.door.apply(lateWeb("busybox:2", p.budget, lateRollback+p.waves))
					f.during(8*time.Second, "the update stands", f.wants("busybox:2"))
					f.door.apply(lateWeb("busybox:2", p.budget, lateRollback+p.waves+", note: x"))
					f.until(2*fault.after+20*time.Second, "the rollback", f.wants("busybox:1"))
					f.completes("busybox:1")
					if p.waves != "" && f.door.running()[0].ID != before {
						t.Error("a host of the last wave has restarted its pod")
					}
					f.door.apply(lateWeb("busybox:3", p.budget, lateRollback))
					f.completes("busybox:3")
				})
			})
		}
	}
}

// The canary fails during a pause. Then the waves are removed, and the budget has room for all hosts.
func TestLateFailureHaltsWithoutFlapping(t *testing.T) {
	longtest.SkipIfShort(t)
	withLateFleet(t, func(t *testing.T, f *lateFleet) {
		f.faults["busybox:2"] = lateFault{after: time.Minute}
		f.door.apply(lateWeb("busybox:2", "3", lateHalt+lateHold))
		f.during(10*time.Second, "the update stands", f.wants("busybox:2"))
		f.door.apply(lateWeb("busybox:2", "3", lateRollback+`, picket.io/paused: "true"`))
		f.during(150*time.Second, "a paused update is not rolled back", f.wants("busybox:2"))
		f.door.apply(lateWeb("busybox:2", "3", lateHalt))
		f.until(time.Second, "the halt", f.isStuck)
		other := f.hosts[2]
		for i, disturb := range []func(){
			func() { f.door.apply(lateWeb("busybox:2", "3", lateHalt+", note: x")) },
			func() { f.canary.kill(); f.canary.boot(); f.canary.after(time.Second) },
			func() { f.reboot(f.canary) },
			func() { other.crashContainer("web") },
			func() { f.reboot(other) },
			func() { other.powerCut(); other.boot() },
		} {
			disturb()
			f.during(70*time.Second, fmt.Sprint("the halt after step ", i), func() bool {
				return f.isStuck() && !f.canary.own().Available && !f.door.runs("busybox:2") && !other.runs("busybox:2")
			})
		}
		f.blockedBy(f.door, daemonset.BlockedByStuckHost)
		if len(f.canary.eventsOf("FailedAfterUpdate")) == 0 || len(f.canary.eventsOf("ProgressDeadlineExceeded")) > 0 {
			t.Error("the events do not report a late failure")
		}
		delete(f.faults, "busybox:2")
		f.completes("busybox:2")
	})
}

func TestLateFailureIsNotARestartOrAReboot(t *testing.T) {
	longtest.SkipIfShort(t)
	withLateFleet(t, func(_ *testing.T, f *lateFleet) {
		f.door.apply(lateWeb("busybox:2", "1", lateRollback+lateHold))
		reboot := func() { f.reboot(f.canary) }
		for i, disturb := range []func(){func() {}, reboot, func() { f.canary.crashContainer("web") }, reboot, reboot} {
			disturb()
			f.during(30*time.Second, fmt.Sprint("no failure after step ", i), func() bool { return !f.isStuck() && f.wants("busybox:2")() })
		}
		f.during(6*time.Minute, "the hold", f.wants("busybox:2"))
		f.faults["busybox:2"] = crashEvery14s
		f.completes("busybox:1")
	})
}

func TestLateFailureAfterTheWatchIsIgnored(t *testing.T) {
	withLateFleet(t, func(t *testing.T, f *lateFleet) {
		f.door.apply(lateWeb("busybox:2", "1", lateRollback))
		f.completes("busybox:2")
		status := f.canary.own().Encode()
		f.during(130*time.Second, "the watch sends no status", func() bool { return slices.Equal(status, f.canary.own().Encode()) })
		if d := f.canary.entries()[web]; !d.WakeUp().IsZero() {
			t.Errorf("an idle host plans at %s", d.WakeUp())
		}
		for _, image := range []string{"busybox:2", "busybox:3"} { // the second pod replaces an unstable pod
			f.faults[image] = lateFault{after: 14 * time.Second, only: "host-02"}
			f.door.apply(lateWeb(image, "1", lateRollback))
			f.during(time.Minute, image+" stays", func() bool { return !f.isStuck() && f.wants(image)() })
		}
	})
}

func TestLateFailureOfOldPodsTooOnlyHalts(t *testing.T) {
	withLateFleet(t, func(_ *testing.T, f *lateFleet) {
		f.door.apply(lateWeb("busybox:2", "1", lateRollback+lateHold))
		f.during(30*time.Second, "the hold", f.wants("busybox:2"))
		f.faults["busybox:1"], f.faults["busybox:2"] = lateFault{after: 30 * time.Second}, crashEvery14s
		f.until(time.Minute, "the halt", f.isStuck)
		f.during(3*time.Minute, "no rollback in the outage", f.wants("busybox:2"))
		f.during(time.Minute, "clients keep waiting", func() bool { return !report.IsStalled(f.door.daemonSet("web")) })
		clear(f.faults)
		f.during(3*time.Minute, "no rollback after the outage", f.wants("busybox:2"))
		f.promoteOnDoor()
		f.completes("busybox:2")
	})
}

func (f *lateFleet) promoteOnDoor() {
	f.t.Helper()
	f.blockedBy(f.door, daemonset.BlockedByWave)
	if _, err := f.door.promote(false); err != nil {
		f.t.Fatal(err)
	}
}

func TestLateFailureReturnsToTheLastGoodRevision(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, c := range map[string]struct {
		fault lateFault
		want  string
	}{
		"unstable":             {crashEvery14s, "busybox:1"},
		"all crashed once":     {lateFault{after: time.Minute}, "busybox:1"},
		"a single restart":     {lateFault{after: time.Minute, only: "host-03"}, "busybox:2"},
		"healthy, but watched": {lateFault{after: time.Hour}, "busybox:2"},
	} {
		t.Run(name, func(t *testing.T) {
			withLateFleet(t, func(_ *testing.T, f *lateFleet) {
				f.faults["busybox:2"], f.faults["busybox:3"] = c.fault, crashEvery14s
				f.door.apply(lateWeb("busybox:2", "1", lateHalt))
				f.during(80*time.Second, "the update stands", f.wants("busybox:2"))
				f.door.apply(lateWeb("busybox:2", "1", lateHalt+", note: x"))
				f.door.apply(lateWeb("busybox:3", "1", lateRollback))
				f.completes(c.want)
			})
		})
	}
}

// A revision that uses a Secret with restart-on-config normally follows the waves, even if it ran before.
func TestLateFailureWithSecrets(t *testing.T) {
	withLateFleet(t, func(t *testing.T, f *lateFleet) {
		secret := func(value string) {
			f.door.apply("{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {K: " + value + "}}")
		}
		update := func(image, waves string) {
			text := lateWeb(image, "1", lateRollback+`, picket.io/restart-on-config: "true"`+waves)
			f.door.apply(strings.Replace(text, "readinessProbe:", "envFrom: [{secretRef: {name: s}}], readinessProbe:", 1))
		}
		secret("a")
		update("busybox:2", "")
		f.completes("busybox:2")
		secret("b")
		f.faults["busybox:2"] = crashEvery14s
		f.until(time.Minute, "the halt", f.isStuck)
		f.during(30*time.Second, "a Secret causes no rollback", f.wants("busybox:2"))
		clear(f.faults)
		secret("c")
		f.during(30*time.Second, "the repair", f.wants("busybox:2"))

		update("busybox:3", lateHold)
		f.promoteOnDoor()
		f.completes("busybox:3")
		f.faults["busybox:3"] = crashEvery14s
		f.completes("busybox:2")

		before := f.door.running()[0].ID
		secret("d")
		f.during(30*time.Second, "the next Secret follows the waves", func() bool { return f.door.running()[0].ID == before })
		if _, err := f.door.promote(false); err != nil {
			t.Fatal(err)
		}
		f.until(time.Minute, "the last wave", func() bool { return f.door.runs("busybox:2") && f.door.running()[0].ID != before })
	})
}

func TestLateFailureAfterRaisingTheLevelDuringAHold(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, fleet *testFleet) {
		f := newLateFleet(fleet)
		f.door.apply(lateWeb("busybox:2", "1", lateRollback+lateHold))
		f.blockedBy(f.door, daemonset.BlockedByWave)
		f.during(30*time.Second, "the hold", f.wants("busybox:2"))
		before := map[*fleetHost]string{}
		for _, h := range f.hosts {
			before[h] = h.running()[0].ID
		}
		if _, err := f.door.raiseLevel(); err != nil {
			t.Fatal(err)
		}
		f.during(time.Minute, "no container restarts", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.running()[0].ID == before[h] })
		})
		f.faults["busybox:2"] = crashEvery14s
		f.completes("busybox:1")
	})
}
