package workload

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// checkedFleet has two doors and a plain host, which is the canary.
type checkedFleet struct {
	*agenttest.JobFleet
	door, canary *agenttest.FleetHost
	samples      agenttest.SampleLog
}

func (f *checkedFleet) report(canary, others string) {
	f.samples.Report("host-01", others)
	f.samples.Report("host-02", others)
	f.samples.Report("host-03", canary)
}

func withChecks(t *testing.T, test func(t *testing.T, f *checkedFleet)) {
	t.Helper()
	agenttest.WithJobs(t, 2, 1, func(t *testing.T, jobs *agenttest.JobFleet) {
		f := &checkedFleet{JobFleet: jobs, door: jobs.Hosts[0], canary: jobs.Hosts[2]}
		f.report("1", "1")
		url := f.ServePrometheus(&f.samples)
		for _, h := range f.Hosts[:2] {
			h.Config.Prometheus.URL = url
			h.Kill()
			h.Boot()
		}
		f.RunWeb(3)
		test(t, f)
	})
}

func webChecked(image, soak, more string) string {
	return agenttest.WebUpdating(image, "1", fmt.Sprintf(`picket.io/waves: "kubernetes.io/hostname=host-03", picket.io/wave-soak: %s, %s: '%s', %s`,
		soak, wavecheck.Annotation, agenttest.CheckQuery, more))
}

func (f *checkedFleet) update(image, soak, more string) { f.door.Apply(webChecked(image, soak, more)) }

// expectStay checks that the update is still at the canary after some time, and why.
func (f *checkedFleet) expectStay(period time.Duration, reason, text string) {
	f.T.Helper()
	time.Sleep(period)
	if !f.canary.Runs("busybox:2") || !f.door.Runs("busybox:1") || !f.Hosts[1].Runs("busybox:1") {
		f.T.Fatalf("the update is not at the canary: %s", f.door.Why().Rollout.Message)
	}
	if got := verdict.Of(f.door.DaemonSet("web")).Reason; got != reason || !strings.Contains(f.door.Why().Rollout.Message, text) {
		f.T.Fatalf("the rollout is blocked by %q: %s; want %q with %q", got, f.door.Why().Rollout.Message, reason, text)
	}
}

const rollsBack = "picket.io/on-failure: Rollback"

func TestFailedCheckRollsBack(t *testing.T) {
	longtest.SkipIfShort(t)
	withChecks(t, func(t *testing.T, f *checkedFleet) {
		before := f.ContainerIDs()[:2]
		f.report("0", "1")
		f.update("busybox:2", "4m", rollsBack)
		f.expectStay(170*time.Second, "", "the check fails on host-03") // failures count only in the second half
		if !strings.Contains(f.door.Get("/metrics"), `picket_rollout_check_value{daemonset="web",host="host-03",namespace="default"} 0`) {
			t.Error("the metrics lack the value")
		}
		f.RollsOut(time.Minute, "busybox:1", 1) // although the check still fails
		if !slices.Equal(f.ContainerIDs()[:2], before) || report.RolloutError(f.door.DaemonSet("web")) == nil {
			t.Errorf("other hosts were restarted, or the failure is not reported: %s", f.door.Why().Rollout.Message)
		}

		f.report("1", "1")
		f.update("busybox:3", "20s", rollsBack)
		if took, _ := f.RollsOut(30*time.Second, "busybox:3", 1); took < 20*time.Second {
			t.Errorf("the update took %s, which is less than the soak time", took)
		}
		queries := f.samples.Queries.Load()
		if time.Sleep(2 * time.Minute); f.samples.Queries.Load() != queries {
			t.Error("doors query Prometheus outside an update")
		}
	})
}

func TestOptionalCheckIsSkippedOnlyWithoutAnyPrometheus(t *testing.T) {
	longtest.SkipIfShort(t)
	withChecks(t, func(t *testing.T, f *checkedFleet) {
		f.report("", "1") // the other door never passes the check
		f.door.Config.Prometheus.URL = ""
		f.door.Kill()
		f.door.Boot()
		f.Within(time.Minute, "all are ready", f.AllReady)
		optional := strconv.Quote("# picket:optional\n" + agenttest.CheckQuery)
		f.door.Apply(strings.Replace(webChecked("busybox:2", "20s", ""), "'"+agenttest.CheckQuery+"'", optional, 1))
		f.expectStay(2*time.Minute, reasons.CheckNotPassed, "leaves the check to host-02")

		f.Hosts[1].Kill()
		time.Sleep(2 * time.Minute)
		if why := f.door.Why(); f.door.Runs("busybox:2") || !strings.Contains(why.Check.Message, "cannot ask the door host-02") {
			t.Fatalf("without the door that has Prometheus: %s", why.Check.Message)
		}
		f.Hosts[1].Config.Prometheus.URL = ""
		f.Hosts[1].Boot()
		f.RollsOut(3*time.Minute, "busybox:2", 1)

		f.update("busybox:3", "20s", "") // the user's own query
		time.Sleep(3 * time.Minute)
		if why := f.door.Why(); f.door.Runs("busybox:3") || !strings.Contains(why.Rollout.Message, "prometheus.url is not set") {
			t.Fatalf("a required check has not waited for Prometheus: %s", why.Rollout.Message)
		}
	})
}

// The canary fails for 40 s of every minute. One door is restarted every minute, and the other door has no Prometheus.
func TestFlappingCheckRollsBack(t *testing.T) {
	longtest.SkipIfShort(t)
	withChecks(t, func(t *testing.T, f *checkedFleet) {
		f.Hosts[1].Config.Prometheus.URL = ""
		f.Hosts[1].Kill()
		f.Hosts[1].Boot()
		f.Within(time.Minute, "all are ready", f.AllReady)
		before := f.ContainerIDs()[:2]
		f.update("busybox:2", "2m", rollsBack+`, picket.io/max-restarts: "2"`)
		for range 5 {
			f.report("0", "1")
			time.Sleep(40 * time.Second)
			f.report("1", "1")
			time.Sleep(20 * time.Second)
			f.door.Kill()
			f.door.Boot()
		}
		f.RollsOut(time.Minute, "busybox:1", 1)
		if !slices.Equal(f.ContainerIDs()[:2], before) {
			t.Error("the revision has left the canary")
		}
	})
}

func TestShortFailureOnlyDelaysTheWave(t *testing.T) {
	longtest.SkipIfShort(t)
	withChecks(t, func(_ *testing.T, f *checkedFleet) {
		f.update("busybox:2", "4m", rollsBack)
		time.Sleep(3 * time.Minute)
		f.report("0", "1")
		time.Sleep(50 * time.Second)
		f.report("1", "1")
		f.expectStay(90*time.Second, reasons.CheckNotPassed, "has failed recently on host-03")
		f.RollsOut(90*time.Second, "busybox:2", 1)
	})
}

func TestOldSamplesDoNotPass(t *testing.T) {
	longtest.SkipIfShort(t)
	withChecks(t, func(t *testing.T, f *checkedFleet) {
		f.report("silent", "1")
		f.door.Apply(strings.Replace(webChecked("busybox:2", "10s", rollsBack), agenttest.CheckQuery, agenttest.CheckQuery+" or vector(1)", 1))
		f.expectStay(2*time.Minute, reasons.CheckNotPassed, "has only samples from before the pod started")
		f.expectStay(4*time.Minute, reasons.CheckNotPassed, "the pod is silent")
		if command := f.door.Why().Rollout.Command; !strings.Contains(command, "rollout undo") || !strings.Contains(command, "rollout promote") {
			t.Errorf("the command is %q", command)
		}
		f.report("1", "1")
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

func TestCheckWithoutAResult(t *testing.T) {
	longtest.SkipIfShort(t)
	withChecks(t, func(t *testing.T, f *checkedFleet) {
		f.update("busybox:2", "10s", rollsBack)
		time.Sleep(5 * time.Second) // a result from before the end of the soak time is not enough
		for _, tt := range [][3]string{
			{"503", "503", "cannot query http://"},
			{"", "1", "no result on host-03: no data"},
			{"partial", "1", "the answer is partial: remote_read"},
			{"NaN", "1", "the value is NaN"},
			{"0", "0", "also on hosts that are not updated"},
		} {
			f.report(tt[0], tt[1])
			f.expectStay(4*wavecheck.Interval, reasons.CheckNotPassed, tt[2])
			if got := verdict.Of(f.canary.DaemonSet("web")).Reason; f.door.FleetStatus().OK || got != reasons.CheckNotPassed {
				t.Errorf("with %q, the door reports no problem, or the plain host reports %q", tt, got)
			}
		}
		f.report("1", "1")
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

func TestFailedCheckHalts(t *testing.T) {
	longtest.SkipIfShort(t)
	withChecks(t, func(t *testing.T, f *checkedFleet) {
		f.update("busybox:2", "Hold", "")
		f.expectStay(time.Minute, reasons.WaveHeld, "the check passes on host-03")
		f.report("0", "1")
		f.expectStay(6*time.Minute, reasons.CheckFailed, "has failed its check")

		f.report("1", "1")
		f.door.PowerCut()
		f.door.Boot()
		f.expectStay(2*time.Minute, reasons.CheckFailed, "has failed its check") // the verdict is stored
		if why := f.canary.Why(); !strings.Contains(daemonset.PromotionWarning(why), "has not passed its check") || !strings.Contains(why.Rollout.Command, "undo") {
			t.Errorf("the warning is %q, and the command %q", daemonset.PromotionWarning(why), why.Rollout.Command)
		}
		_, err := f.door.Promote(false)
		agenttest.MustSucceed(t, err)
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

func TestCorrectedQueryEndsTheFailure(t *testing.T) {
	withChecks(t, func(_ *testing.T, f *checkedFleet) {
		f.report("0", "1")
		f.update("busybox:2", "2s", "")
		f.expectStay(2*time.Minute, reasons.CheckFailed, "the check fails on host-03")
		f.door.Edit(func(ds *appsv1.DaemonSet) { ds.Annotations[wavecheck.Annotation] += " == bool 0" })
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

func TestFailedCheckRollsBackOutsideTheWindow(t *testing.T) {
	withChecks(t, func(_ *testing.T, f *checkedFleet) {
		text, opens := agenttest.WindowIn(0, time.Minute)
		f.report("0", "1")
		f.update("busybox:2", "2m", fmt.Sprintf("%s, %s: %q", rollsBack, window.Annotation, text))
		f.expectStay(time.Until(opens)+70*time.Second, "", "the check fails")
		f.RollsOut(2*time.Minute, "busybox:1", 1)
	})
}

// A change for other hosts leaves the canary's bad pod as it is, and must not release it.
func TestUnchangedCanaryIsChecked(t *testing.T) {
	withChecks(t, func(_ *testing.T, f *checkedFleet) {
		const labels = "metadata: {labels: {app: web}"
		f.report("0", "1")
		for grace, reason := range []string{reasons.CheckFailed, reasons.CheckNotPassed} {
			override := fmt.Sprintf(`[{nodes: "kubernetes.io/hostname=host-02", spec: {terminationGracePeriodSeconds: %d}}]`, grace+1)
			f.door.Apply(strings.Replace(webChecked("busybox:2", "2s", ""), labels, labels+", annotations: {picket.io/overrides: '"+override+"'}", 1))
			f.expectStay(2*time.Minute, reason, "the check fails on host-03")
		}
		f.canary.Kill()
		if time.Sleep(2 * time.Minute); !f.door.Runs("busybox:1") {
			f.T.Fatal("the wave has ended while its canary was unreachable")
		}
		f.canary.Boot()
		f.report("1", "1")
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

func TestSecretAfterARollbackIsChecked(t *testing.T) {
	longtest.SkipIfShort(t)
	withChecks(t, func(t *testing.T, f *checkedFleet) {
		const secret = "{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: %s}}"
		update := func(image string) {
			f.door.Apply(strings.Replace(webChecked(image, "2s", rollsBack+", "+onConfig), "image:", "envFrom: [{secretRef: {name: login}}], image:", 1))
		}
		f.door.Apply(fmt.Sprintf(secret, "right"))
		update("busybox:2")
		f.RollsOut(time.Minute, "busybox:2", 1)
		f.report("0", "1")
		update("busybox:3")
		f.Within(time.Minute, "the canary is updated", func() bool { return f.canary.Runs("busybox:3") })
		f.RollsOut(3*time.Minute, "busybox:2", 1)

		before := f.ContainerIDs()
		f.door.Apply(fmt.Sprintf(secret, "wrong"))
		time.Sleep(2 * time.Minute)
		if now := f.ContainerIDs(); !slices.Equal(now[:2], before[:2]) || now[2] == before[2] {
			t.Errorf("the Secret is not at the canary: %s", f.door.Why().Rollout.Message)
		}
	})
}

func TestOneDoorWithPrometheusIsEnough(t *testing.T) {
	withChecks(t, func(_ *testing.T, f *checkedFleet) {
		f.door.Config.Prometheus.URL = ""
		f.door.Kill()
		f.door.Boot()
		f.Within(time.Minute, "all are ready", f.AllReady)
		f.report("", "1")
		f.update("busybox:2", "2s", "")
		f.expectStay(time.Minute, reasons.CheckNotPassed, "prometheus.url")
		f.report("1", "1")
		f.RollsOut(time.Minute, "busybox:2", 1)
	})
}

// One picketd.yaml often serves all hosts, but the credentials for Prometheus are for doors.
func TestPlainHostIgnoresPrometheus(t *testing.T) {
	withChecks(t, func(t *testing.T, f *checkedFleet) {
		f.canary.Config.Prometheus = f.door.Config.Prometheus
		f.canary.Kill()
		f.canary.Boot()
		targets := []wavecheck.Target{{Host: "host-03"}}
		if _, err := f.canary.Backend().RunQuery(t.Context(), agenttest.CheckQuery, targets); err == nil || f.samples.Queries.Load() > 0 {
			t.Errorf("a plain host has sent %d queries, with the error %v", f.samples.Queries.Load(), err)
		}
		if results, err := f.door.Backend().RunQuery(t.Context(), agenttest.CheckQuery, targets); err != nil || len(results) != 1 {
			t.Errorf("a door gets %v, %v", results, err)
		}
	})
}
