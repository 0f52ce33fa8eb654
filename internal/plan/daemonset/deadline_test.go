package daemonset

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/spec/protect"
)

// When a host counts as stuck in its turn, and who rolls back then.

func TestAStuckHost(t *testing.T) {
	ds := makeDS(func(ds *appsv1.DaemonSet) { ds.Annotations = map[string]string{protect.Deadline: "20"} })
	u := newUpdater(t, ds, "host-02")
	u.plan()
	u.o.Pods = []Pod{makePod(2, revB)}
	if d := u.plan(); !d.WakeUp.Equal(t0.Add(20*time.Second)) || d.Status.Stuck {
		t.Errorf("the deadline is at %v", d.WakeUp)
	}
	u.now = t0.Add(20 * time.Second)
	if d := u.plan(); !d.Status.Stuck || d.Rollback || d.Status.Since != u.now {
		t.Errorf("it is not stuck since now, or rolls back without being asked to: %+v", d.Status)
	}
	u.now = u.now.Add(time.Second)
	u.o.Pods = []Pod{makePod(2, revB, func(p *Pod) { p.Created = u.now })}
	if d := u.plan(); !d.Status.Stuck {
		t.Error("it is not stuck any more because somebody deleted the pod")
	}
	ds.Annotations[protect.OnFailure] = "Rollback"
	if d := u.plan(); !d.Rollback {
		t.Error("it does not roll back")
	}
	// The next version is another attempt.
	u.view.Revision, u.view.Common.Generation, u.view.Common.Hash = "cccc", 2, [32]byte{2}
	u.now = u.now.Add(time.Hour)
	d := u.expect("", "delete uid-2 RollingUpdate")
	if d.Memory.Since != u.now || d.Rollback || d.Status.Stuck {
		t.Errorf("its deadline counts from %v, or the fix is rolled back", d.Memory.Since)
	}
}

// A pipeline that sets an annotation in each run, or a door that re-signs objects, must not keep a revision from failing.
func TestAVersionThatKeepsTheAttempt(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*View)
		stuck  bool
	}{
		"the DaemonSet is signed anew":      {func(v *View) { v.Common.Generation++ }, true},
		"so is a ConfigMap that restarts":   {func(v *View) { v.Common.Changes++ }, true},
		"so are both":                       {func(v *View) { v.Common.Generation++; v.Common.Changes++ }, true},
		"a label changes":                   {func(v *View) { v.Common.Generation++; v.Common.Hash[0]++ }, true},
		"a ConfigMap that restarts changes": {func(v *View) { v.Common.Changes++; v.Config = "later" }, false},
	} {
		u := newUpdater(t, makeDS(func(ds *appsv1.DaemonSet) { ds.Annotations = map[string]string{protect.Deadline: "20"} }), "host-02")
		u.view.Config, u.view.Common.Changes = "first", 1
		u.o.Warm = []Warm{{UID: "warm", Revision: revB, Config: "first", Prepared: true}}
		u.plan()
		u.o.Pods = []Pod{makePod(2, revB, func(p *Pod) { p.Config = "first" })}
		u.now = t0.Add(20 * time.Second)
		since := u.now
		if d := u.plan(); !d.Status.Stuck {
			t.Fatalf("%s: it is not stuck before: %+v", name, d.Status)
		}
		u.now = u.now.Add(time.Second)
		c.change(&u.view)
		d := u.plan()
		if d.Status.Stuck != c.stuck || d.Status.Since.Equal(since) != c.stuck || d.Memory.For != u.view.Common.Version() {
			t.Errorf("%s: stuck %t, %+v", name, d.Status.Stuck, d.Memory)
		}
	}
}

func rollingBack(ds *appsv1.DaemonSet) {
	ds.Annotations = map[string]string{protect.Deadline: "20", protect.OnFailure: "Rollback"}
}

// The deadline is for a new pod that fails, not for one that cannot begin yet, only has to stay ready, or waits for a person.
func TestTheDeadlineIsForAPodThatFails(t *testing.T) {
	newReady := makePod(2, revB, readySince(t0.Add(time.Second)))
	for name, c := range map[string]struct {
		change func(*appsv1.DaemonSet)
		then   func(u *updater)
		stuck  time.Duration // when it is after all; 0 is never
	}{
		"the old pod is still ending": {func(*appsv1.DaemonSet) {}, func(u *updater) {
			u.o.Pods[0].Terminating, u.o.Pods[0].EndsBy = true, t0.Add(30*time.Second)
		}, 50 * time.Second},
		"the old pod took long to end": {func(*appsv1.DaemonSet) {}, func(u *updater) {
			u.o.Pods = []Pod{makePod(2, revB, func(p *Pod) { p.Created = t0.Add(19 * time.Second) })}
		}, 39 * time.Second},
		"minReadySeconds is longer": {minReady(60), func(u *updater) { u.o.Pods = []Pod{newReady} }, 0},
		"a surge is paused": {surging, func(u *updater) {
			u.view.DaemonSet.Annotations[AnnotationPaused] = "true"
			u.o.Pods = append(u.o.Pods, newReady)
		}, 0},
	} {
		u := newUpdater(t, makeDS(rollingBack, c.change), "host-02")
		u.plan()
		c.then(u)
		for _, after := range []time.Duration{21 * time.Second, c.stuck - time.Second, c.stuck, time.Hour} {
			u.now = t0.Add(after)
			want := c.stuck > 0 && after >= c.stuck
			if d := u.plan(); d.Status.Stuck != want || d.Rollback != want {
				t.Errorf("%s, after %s: stuck %t, rollback %t: %s", name, after, d.Status.Stuck, d.Rollback, d.Status.Reason)
			}
		}
	}
}

// A pod that was available for a moment, and crashes ever since, is what the host's turn has come to.
func TestAPodThatCrashesOnTrial(t *testing.T) {
	u := newUpdater(t, makeDS(func(ds *appsv1.DaemonSet) {
		ds.Annotations = map[string]string{protect.Deadline: "20", protect.OnFailure: "Rollback"}
	}), "host-02")
	u.plan()
	u.o.Pods = []Pod{makePod(2, revB, readySince(t0))}
	u.now = t0.Add(maxSettleTime)
	if d := u.plan(); !d.Status.Available || d.Status.Updating {
		t.Fatalf("it is not available: %+v", d.Status)
	}
	u.o.Pods = []Pod{makePod(2, revB)}
	if d := u.plan(); d.Status.Stuck {
		t.Error("it is stuck at once")
	}
	u.now = t0.Add(20 * time.Second)
	if d := u.plan(); !d.Status.Stuck || !d.Rollback {
		t.Errorf("it is not stuck: %+v", d.Status)
	}
}

// A new pod that took the place of one that was not available has a deadline, too: it may be what stops the fleet.
func TestAReplacementOfABrokenPodHasADeadline(t *testing.T) {
	u := newUpdater(t, makeDS(rollingBack), "host-02")
	u.o.Pods[0].Ready = false
	u.expect("", takeDown)
	u.o.Pods = []Pod{makePod(2, revB)}
	if d := u.plan(); d.Status.Stuck || !d.WakeUp.Equal(t0.Add(20*time.Second)) {
		t.Errorf("the deadline is at %v", d.WakeUp)
	}
	u.now = t0.Add(20 * time.Second)
	if d := u.plan(); !d.Status.Stuck || !d.Rollback {
		t.Errorf("stuck %t, rollback %t", d.Status.Stuck, d.Rollback)
	}
	// Where the version is available elsewhere, it is the host that is broken, as it was before: the others go on.
	u.hear("host-02", done)
	if d := u.plan(); d.Status.Stuck || d.Rollback {
		t.Errorf("though it runs elsewhere: stuck %t, rollback %t", d.Status.Stuck, d.Rollback)
	}
	// Signed anew it does, too, before the others have said so.
	u.o.Memory = u.plan().Memory
	u.view.DaemonSet.Generation++
	u.view.Generation++
	u.view.Common.Generation++
	u.view.Digest = u.view.Common.Digest()
	if d := u.plan(); d.Status.Stuck || d.Rollback {
		t.Errorf("signed anew: stuck %t, rollback %t", d.Status.Stuck, d.Rollback)
	}
}

// So has one that is made where none ran, because somebody deleted it or the host was not to run it: it uses the budget up as well.
func TestAPodMadeInAnUpdateHasADeadline(t *testing.T) {
	u := newUpdater(t, makeDS(rollingBack), "host-02")
	u.o.Pods = nil
	u.expect("", "create bbbb SuccessfulCreate")
	u.o.Pods = []Pod{makePod(2, revB)}
	if d := u.plan(); d.Status.Stuck || !d.WakeUp.Equal(t0.Add(20*time.Second)) {
		t.Errorf("the deadline is at %v", d.WakeUp)
	}
	u.now = t0.Add(20 * time.Second)
	if d := u.plan(); !d.Status.Stuck || !d.Rollback {
		t.Errorf("stuck %t, rollback %t", d.Status.Stuck, d.Rollback)
	}
	u.hear("host-02", done)
	if d := u.plan(); d.Status.Stuck || d.Rollback {
		t.Errorf("though it runs elsewhere: stuck %t, rollback %t", d.Status.Stuck, d.Rollback)
	}
	u = newUpdater(t, makeDS(rollingBack, deleting), "host-02")
	u.o.Pods = nil
	if d := u.plan(); !d.Memory.Since.IsZero() {
		t.Error("it has a deadline though it is replaced only when somebody deletes it")
	}
}

// What no host can make by the deadline has failed, too: a pod that somebody deletes must not come back as one that cannot run.
func TestWhatNoHostCanMakeIsRolledBack(t *testing.T) {
	aside := tells(func(s *Status) { s.Aside = true })
	for name, c := range map[string]struct {
		change func(u *updater)
		after  time.Duration // 0 is never
	}{
		"this is the first":         {func(*updater) {}, 20 * time.Second},
		"another one is before":     {func(u *updater) { u.view.Others["host-00"] = u.view.Others["host-02"] }, 20*time.Second + rollbackDelay},
		"another one has not tried": {func(u *updater) { u.hear("host-02", tells(func(s *Status) { s.Aside = false })) }, 0},
		"another one runs it": {func(u *updater) {
			u.hear("host-02", tells(func(s *Status) { s.Aside = false }))
			u.hear("host-02", done)
		}, 0},
		"another one has lost its pod": {func(u *updater) {
			u.hear("host-02", tells(func(s *Status) { s.Aside = false }))
			u.hear("host-02", unavailable)
		}, 20 * time.Second},
		"a minority is lost": {func(u *updater) {
			u.view.Others["host-00"] = u.view.Others["host-02"]
			u.hear("host-02", tells(func(s *Status) { s.Aside = false }))
			u.hear("host-02", lost)
		}, 20*time.Second + rollbackDelay},
		"half of the fleet is lost": {func(u *updater) { u.hear("host-02", lost) }, 0},
		"the update is paused":      {func(u *updater) { u.view.DaemonSet.Annotations[AnnotationPaused] = "true" }, 0},
	} {
		u := newUpdater(t, makeDS(rollingBack), "host-00", "host-02")
		delete(u.view.Others, "host-00")
		u.hear("host-02", aside)
		u.o.Warm = []Warm{{UID: "warm", Since: t0, Revision: revB, Trouble: "ErrImagePull: not found", TroubleSince: t0}}
		c.change(u)
		for _, after := range []time.Duration{19 * time.Second, 20 * time.Second, 20*time.Second + rollbackDelay} {
			u.now = t0.Add(after)
			if d := u.plan(); d.Rollback != (c.after > 0 && after >= c.after) {
				t.Errorf("%s: after %s rollback is %t: %s", name, after, d.Rollback, d.Status.Reason)
			}
		}
	}
}

func TestAnotherDoorRollsBackLater(t *testing.T) {
	ds := makeDS(func(ds *appsv1.DaemonSet) { ds.Annotations = map[string]string{protect.OnFailure: "rollback"} })
	u := newUpdater(t, ds, "host-00")
	u.hear("host-00", tells(func(s *Status) { s.Stuck, s.Updating, s.Available, s.Since = true, true, false, t0 }))
	if d := u.plan(); d.Rollback || !d.WakeUp.Equal(t0.Add(rollbackDelay)) {
		t.Errorf("at once, or never: %v", d.WakeUp)
	}
	u.now = t0.Add(rollbackDelay)
	if d := u.plan(); !d.Rollback {
		t.Error("it does not roll back")
	}
}

// A host whose clock is ahead says that it is stuck since a time that has not come.
func TestAHostWhoseClockIsAheadIsStuck(t *testing.T) {
	u := newUpdater(t, makeDS(rollingBack), "host-00")
	u.hear("host-00", tells(func(s *Status) { s.Stuck, s.Updating, s.Available, s.Since = true, true, false, t0.Add(time.Hour) }))
	if d := u.plan(); !d.Rollback {
		t.Errorf("it is rolled back at %v", d.WakeUp)
	}
}
