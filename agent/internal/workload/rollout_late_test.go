package workload

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/testkit/longtest"
)

var crashEvery14s = agenttest.LateFault{After: 14 * time.Second}

func during(f *agenttest.LateFleet, period time.Duration, what string, ok func() bool) {
	f.T.Helper()
	for began := time.Now(); time.Since(began) < period; f.Step() {
		if !ok() {
			f.T.Fatalf("no longer after %s: %s%s", time.Since(began), what, f.Describe())
		}
	}
}

func TestLateFailureIsRolledBack(t *testing.T) {
	longtest.SkipIfShort(t)
	faults := map[string]agenttest.LateFault{
		"every 14s": crashEvery14s, "every 5s": {After: 5 * time.Second}, "every minute": {After: time.Minute},
		"for good after 14s": {After: 14 * time.Second, ForGood: true}, "for good after a minute": {After: time.Minute, ForGood: true},
		"unready": {After: time.Minute, Unready: true},
	}
	policies := map[string]struct{ budget, waves string }{"no waves": {"1", ""}, "surge": {"0, maxSurge: 1", ""}, "soak": {"2", agenttest.LateSoak}, "hold": {"1", agenttest.LateHold}}
	for name, fault := range faults {
		for policy, p := range policies {
			t.Run(name+", "+policy, func(t *testing.T) {
				if fault != crashEvery14s {
					longtest.SkipUnlessEnabled(t)
				}
				agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
					f.Faults["busybox:2"] = fault
					before := f.Door.Running()[0].ID
					f.Door.Apply(agenttest.LateWeb("busybox:2", p.budget, agenttest.LateRollback+p.waves))
					during(f, 8*time.Second, "the update stands", f.Wants("busybox:2"))
					f.Door.Apply(agenttest.LateWeb("busybox:2", p.budget, agenttest.LateRollback+p.waves+", note: x"))
					f.Until(2*fault.After+20*time.Second, "the rollback", f.Wants("busybox:1"))
					f.Completes("busybox:1")
					if p.waves != "" && f.Door.Running()[0].ID != before {
						t.Error("a host of the last wave has restarted its pod")
					}
					f.Door.Apply(agenttest.LateWeb("busybox:3", p.budget, agenttest.LateRollback))
					f.Completes("busybox:3")
				})
			})
		}
	}
}

// The canary fails during a pause. Then the waves are removed, and the budget has room for all hosts.
func TestLateFailureHaltsWithoutFlapping(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		f.Faults["busybox:2"] = agenttest.LateFault{After: time.Minute}
		f.Door.Apply(agenttest.LateWeb("busybox:2", "3", agenttest.LateHalt+agenttest.LateHold))
		during(f, 10*time.Second, "the update stands", f.Wants("busybox:2"))
		f.Door.Apply(agenttest.LateWeb("busybox:2", "3", agenttest.LateRollback+`, picket.io/paused: "true"`))
		during(f, 150*time.Second, "a paused update is not rolled back", f.Wants("busybox:2"))
		f.Door.Apply(agenttest.LateWeb("busybox:2", "3", agenttest.LateHalt))
		f.Until(time.Second, "the halt", f.IsStuck)
		other := f.Hosts[2]
		for i, disturb := range []func(){
			func() { f.Door.Apply(agenttest.LateWeb("busybox:2", "3", agenttest.LateHalt+", note: x")) },
			func() { f.Canary.Kill(); f.Canary.Boot(); f.Canary.After(time.Second) },
			func() { f.Reboot(f.Canary) },
			func() { other.CrashContainer("web") },
			func() { f.Reboot(other) },
			func() { other.PowerCut(); other.Boot() },
		} {
			disturb()
			during(f, 70*time.Second, fmt.Sprint("the halt after step ", i), func() bool {
				return f.IsStuck() && !f.Canary.Own().Available && !f.Door.Runs("busybox:2") && !other.Runs("busybox:2")
			})
		}
		blockedBy(f.Fleet, f.Door, reasons.HostStuck)
		if len(f.Canary.EventsOf("FailedAfterUpdate")) == 0 || len(f.Canary.EventsOf("ProgressDeadlineExceeded")) > 0 {
			t.Error("the events do not report a late failure")
		}
		delete(f.Faults, "busybox:2")
		f.Completes("busybox:2")
	})
}

func TestLateFailureIsNotARestartOrAReboot(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithLateFleet(t, func(_ *testing.T, f *agenttest.LateFleet) {
		f.Door.Apply(agenttest.LateWeb("busybox:2", "1", agenttest.LateRollback+agenttest.LateHold))
		reboot := func() { f.Reboot(f.Canary) }
		for i, disturb := range []func(){func() {}, reboot, func() { f.Canary.CrashContainer("web") }, reboot, reboot} {
			disturb()
			during(f, 30*time.Second, fmt.Sprint("no failure after step ", i), func() bool { return !f.IsStuck() && f.Wants("busybox:2")() })
		}
		during(f, 6*time.Minute, "the hold", f.Wants("busybox:2"))
		f.Faults["busybox:2"] = crashEvery14s
		f.Completes("busybox:1")
	})
}

func TestLateFailureAfterTheWatchIsIgnored(t *testing.T) {
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		f.Door.Apply(agenttest.LateWeb("busybox:2", "1", agenttest.LateRollback))
		f.Completes("busybox:2")
		status := f.Canary.Own().Encode()
		during(f, 130*time.Second, "the watch sends no status", func() bool { return slices.Equal(status, f.Canary.Own().Encode()) })
		if d := f.Canary.Entries()[agenttest.Web]; !d.WakeUp().IsZero() {
			t.Errorf("an idle host plans at %s", d.WakeUp())
		}
		for _, image := range []string{"busybox:2", "busybox:3"} { // the second pod replaces an unstable pod
			f.Faults[image] = agenttest.LateFault{After: 14 * time.Second, Only: "host-02"}
			f.Door.Apply(agenttest.LateWeb(image, "1", agenttest.LateRollback))
			during(f, time.Minute, image+" stays", func() bool { return !f.IsStuck() && f.Wants(image)() })
		}
	})
}

func TestLateFailureOfOldPodsTooOnlyHalts(t *testing.T) {
	agenttest.WithLateFleet(t, func(_ *testing.T, f *agenttest.LateFleet) {
		f.Door.Apply(agenttest.LateWeb("busybox:2", "1", agenttest.LateRollback+agenttest.LateHold))
		during(f, 30*time.Second, "the hold", f.Wants("busybox:2"))
		f.Faults["busybox:1"], f.Faults["busybox:2"] = agenttest.LateFault{After: 30 * time.Second}, crashEvery14s
		f.Until(time.Minute, "the halt", f.IsStuck)
		during(f, 3*time.Minute, "no rollback in the outage", f.Wants("busybox:2"))
		during(f, time.Minute, "clients keep waiting", func() bool { return !report.IsStalled(f.Door.DaemonSet("web")) })
		clear(f.Faults)
		during(f, 3*time.Minute, "no rollback after the outage", f.Wants("busybox:2"))
		promoteOnDoor(f)
		f.Completes("busybox:2")
	})
}

func promoteOnDoor(f *agenttest.LateFleet) {
	f.T.Helper()
	blockedBy(f.Fleet, f.Door, reasons.WaveHeld)
	if _, err := f.Door.Promote(false); err != nil {
		f.T.Fatal(err)
	}
}

func TestLateFailureReturnsToTheLastGoodRevision(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, c := range map[string]struct {
		fault agenttest.LateFault
		want  string
	}{
		"unstable":             {crashEvery14s, "busybox:1"},
		"all crashed once":     {agenttest.LateFault{After: time.Minute}, "busybox:1"},
		"a single restart":     {agenttest.LateFault{After: time.Minute, Only: "host-03"}, "busybox:2"},
		"healthy, but watched": {agenttest.LateFault{After: time.Hour}, "busybox:2"},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithLateFleet(t, func(_ *testing.T, f *agenttest.LateFleet) {
				f.Faults["busybox:2"], f.Faults["busybox:3"] = c.fault, crashEvery14s
				f.Door.Apply(agenttest.LateWeb("busybox:2", "1", agenttest.LateHalt))
				during(f, 80*time.Second, "the update stands", f.Wants("busybox:2"))
				f.Door.Apply(agenttest.LateWeb("busybox:2", "1", agenttest.LateHalt+", note: x"))
				f.Door.Apply(agenttest.LateWeb("busybox:3", "1", agenttest.LateRollback))
				f.Completes(c.want)
			})
		})
	}
}

// A revision that uses a Secret with restart-on-config normally follows the waves, even if it ran before.
func TestLateFailureWithSecrets(t *testing.T) {
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		secret := func(value string) {
			f.Door.Apply("{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {K: " + value + "}}")
		}
		update := func(image, waves string) {
			text := agenttest.LateWeb(image, "1", agenttest.LateRollback+`, picket.io/restart-on-config: "true"`+waves)
			f.Door.Apply(strings.Replace(text, "readinessProbe:", "envFrom: [{secretRef: {name: s}}], readinessProbe:", 1))
		}
		secret("a")
		update("busybox:2", "")
		f.Completes("busybox:2")
		secret("b")
		f.Faults["busybox:2"] = crashEvery14s
		f.Until(time.Minute, "the halt", f.IsStuck)
		during(f, 30*time.Second, "a Secret causes no rollback", f.Wants("busybox:2"))
		clear(f.Faults)
		secret("c")
		during(f, 30*time.Second, "the repair", f.Wants("busybox:2"))

		update("busybox:3", agenttest.LateHold)
		promoteOnDoor(f)
		f.Completes("busybox:3")
		f.Faults["busybox:3"] = crashEvery14s
		f.Completes("busybox:2")

		before := f.Door.Running()[0].ID
		secret("d")
		during(f, 30*time.Second, "the next Secret follows the waves", func() bool { return f.Door.Running()[0].ID == before })
		if _, err := f.Door.Promote(false); err != nil {
			t.Fatal(err)
		}
		f.Until(time.Minute, "the last wave", func() bool { return f.Door.Runs("busybox:2") && f.Door.Running()[0].ID != before })
	})
}

func TestLateFailureAfterRaisingTheLevelDuringAHold(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, fleet *agenttest.Fleet) {
		f := agenttest.NewLateFleet(fleet)
		f.Door.Apply(agenttest.LateWeb("busybox:2", "1", agenttest.LateRollback+agenttest.LateHold))
		blockedBy(f.Fleet, f.Door, reasons.WaveHeld)
		during(f, 30*time.Second, "the hold", f.Wants("busybox:2"))
		before := map[*agenttest.FleetHost]string{}
		for _, h := range f.Hosts {
			before[h] = h.Running()[0].ID
		}
		during(f, time.Minute, "no container restarts", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.Running()[0].ID == before[h] })
		})
		f.Faults["busybox:2"] = crashEvery14s
		f.Completes("busybox:1")
	})
}
