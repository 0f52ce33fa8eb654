package daemonset

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
)

func TestASlowRestoredPodIsNotFailing(t *testing.T) {
	c := newCanary(t, protected, func(u *updater) {
		u.view.Update, u.o.Pods[0].Created = rollbackFrom(revA), u.o.Pods[0].ReadySince.Add(-2*time.Minute)
	})
	c.o.Pods = nil
	c.expect("", "create bbbb SuccessfulCreate")
	c.newPod()
	if got := c.wait(150 * time.Second).Status.Trial.Health; got != 0 {
		t.Errorf("during a start that is a little slower than the last: %b", got)
	}
	d := c.wait(2 * time.Minute)
	if got := heard(t, d.Status).Trial.Health; !got.Has(trial.Failing|trial.Restored|trial.RestoredFailed) || d.Status.Stuck {
		t.Errorf("after twice that time: %b, stuck %t", got, d.Status.Stuck)
	}
	if got := c.wait(6 * time.Minute).Status.Trial.Health; got.Has(trial.Restored) {
		t.Errorf("after the watch: %b", got)
	}
}

func TestARoutineExcusesOnlyItself(t *testing.T) {
	for name, tc := range map[string]struct {
		then  func(*canary)
		fails bool
	}{
		"the same exit":        {func(c *canary) { c.readyFor(time.Minute); c.exit(0) }, false},
		"a much earlier exit":  {func(c *canary) { c.readyFor(5 * time.Second); c.exit(0) }, true},
		"another exit code":    {func(c *canary) { c.readyFor(time.Minute); c.exit(1) }, true},
		"losses of readiness":  {func(c *canary) { c.readyFor(2 * time.Minute); c.loseReadiness() }, true},
		"it is never up again": {func(c *canary) { c.wait(4 * time.Minute) }, true},
	} {
		c := newCanary(t, protected, func(u *updater) {
			old := &u.o.Pods[0]
			old.Restarts, old.Unstable, old.LastRestart, old.ReadySince = 9, true, t0, t0
			old.Exit = trial.Exit{Cause: trial.Cause{Reason: trial.Exited}, Started: t0.Add(-time.Minute), At: t0}
		})
		c.readyFor(time.Minute)
		c.exit(0)
		for range 3 {
			tc.then(c)
		}
		if d := c.wait(10 * time.Second); d.Rollback != tc.fails {
			t.Errorf("%s: rollback %t", name, d.Rollback)
		}
	}
}

func TestAPodThatIsDownSkipsOnlyWaves(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*updater)
		skips  bool
	}{
		"the canary has passed": {func(*updater) {}, true},
		"the canary soaks":      {func(u *updater) { u.view.Common.Stage.Number = 1 }, false},
		"a hold":                {func(u *updater) { u.view.Waves[1].Hold = true }, false},
		"a pause":               {func(u *updater) { u.view.DaemonSet.Annotations[AnnotationPaused] = "true" }, false},
		"a closed window":       {func(u *updater) { u.view.Window.Closed = true }, false},
		"a failed check":        {func(u *updater) { u.view.Common.Stage.Failed = true }, false},
		"a halt":                {func(u *updater) { u.hear("host-02", tells(func(s *Status) { s.Stuck = true })) }, false},
	} {
		u := newUpdater(t, makeDS(), "host-02")
		u.view.DaemonSet.Annotations = map[string]string{protect.Annotation: "true", protect.Waves: "first; second", protect.WaveSoak: "1m"}
		u.view.Waves, u.view.Common.Stage = WavesOf(u.view.DaemonSet), Stage{Waves: 3}
		u.o.Pods[0].Ready, u.o.Pods[0].Unstable = false, true
		u.plan()
		u.view.Common.Stage.Number = 3
		tc.change(u)
		if got := said(u.plan()); slices.Contains(got, takeDown) != tc.skips {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestASickHostNeverCostsTheLastPod(t *testing.T) {
	for _, others := range [][]string{{"host-02"}, {"host-02", "host-03"}} {
		u := newUpdater(t, makeDS(), others...)
		u.view.DaemonSet.Annotations = map[string]string{protect.Annotation: "true", protect.Waves: "!other"}
		u.view.Waves, u.view.Common.Stage = WavesOf(u.view.DaemonSet), Stage{Waves: 2, Number: 1}
		u.hear("host-02", unavailable)
		u.hear("host-02", tells(func(s *Status) { s.Aside, s.Since, s.Trial.Health = true, t0, trial.Failing|trial.FailedBefore }))
		if got := said(u.plan()); slices.Contains(got, takeDown) != (len(others) > 1) {
			t.Errorf("beside %v: %q", others, got)
		}
	}
}

// Only the canary has the override that has changed, so no old pod is left, and the canary does not acknowledge the next roster.
func TestAChangeOfTheRosterDoesNotHideAStuckHost(t *testing.T) {
	u := newUpdater(t, makeDS(withRollback), "host-02")
	u.o.Pods[0].Revision, u.o.Pods[0].Kept = revB, true
	u.hear("host-02", func(w *PeerStatus) {
		done(w)
		unavailable(w)
		w.Status.Stuck, w.Status.Updating, w.Status.Tag = true, true, u.view.Common.Version().Tag
	})
	u.view.Common.Roster["host-01"] = Entry{Number: 2}
	u.view.Digest = u.view.Common.Digest()
	if !u.planAfter(time.Minute).Rollback {
		t.Error("the update halts without a rollback")
	}
}

func TestWhyNamesADelayAndItsCommand(t *testing.T) {
	down, soaking := Status{Placed: true, HasPod: true, Code: CodeCrashLoopBackOff}, Status{Placed: true, HasPod: true, Updated: true, Ready: true, Code: CodeSoaking}
	again, crashing, restored := soaking, soaking, down
	again.Trial.Disruptions, crashing.Unstable, restored.Updating = 2, true, true
	for name, tc := range map[string]struct {
		statuses       []Status
		state, command string
	}{
		"an old pod is down":          {[]Status{soaking, down}, "Progressing", "picket rollout promote ds/web --all"},
		"the canary crashes too":      {[]Status{crashing, down}, "Progressing", ""},
		"the soak keeps beginning":    {[]Status{again}, "Delayed", "picket rollout promote ds/web"},
		"a restored pod holds a wave": {[]Status{restored}, "Delayed", "picket rollout promote ds/web --all"},
	} {
		b := whyBuilder{ds: makeDS(), statuses: tc.statuses, course: WaveProgress{Stage: Stage{Waves: 2, Number: 1}}}
		b.ds.Namespace = "default"
		r := b.describeDelay(whyinfo.Rollout{State: reasons.Progressing})
		if command, _, _ := strings.Cut(r.Command, "  #"); r.State != tc.state || command != tc.command {
			t.Errorf("%s: %+v", name, r)
		}
	}
}

func TestTheWavesEndAfterAllHostsHaveSkippedThem(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-02")
	u.view.DaemonSet.Annotations = map[string]string{protect.Annotation: "true", protect.Waves: "first; second", protect.WaveSoak: "1m"}
	u.view.Waves, u.view.Common.Stage = WavesOf(u.view.DaemonSet), Stage{Waves: 3, Number: 3}
	u.view.Digest, u.o.Pods[0].Revision = u.view.Common.Digest(), revB
	u.hear("host-02", done)
	u.hear("host-02", tells(func(s *Status) { s.Tag = u.view.Common.Version().Tag }))
	if got := u.plan().Stage; got != 5 {
		t.Errorf("the next stage is %d", got)
	}
}
