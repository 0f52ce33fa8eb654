package daemonset

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/spec/protect"
)

// newWatcher returns a host that has replaced its pod a minute ago, in a fleet whose other hosts are done.
func newWatcher(t *testing.T, hosts int) *updater {
	var others []string
	for i := range hosts - 1 {
		others = append(others, fmt.Sprintf("host-%02d", i+2))
	}
	u := newUpdater(t, makeDS(), others...)
	u.view.DaemonSet.Annotations = map[string]string{protect.OnFailure: "Rollback", protect.Deadline: "15"}
	u.expect("", takeDown)
	for _, node := range others {
		u.hear(node, done)
	}
	u.o.Pods = []Pod{makePod(2, revB, readySince(u.now))}
	u.planAfter(5 * time.Second)
	u.planAfter(55 * time.Second)
	return u
}

func (u *updater) planAfter(d time.Duration) Decision {
	u.now = u.now.Add(d)
	return u.plan()
}

// crashAgain makes the pod unstable, and returns the decision when the pod has been ready again for a while.
func (u *updater) crashAgain() Decision {
	u.now = u.now.Add(time.Second)
	pod := &u.o.Pods[0]
	pod.Unstable, pod.LastRestart, pod.ReadySince = true, u.now, u.now
	u.plan()
	return u.planAfter(probationTime)
}

func TestPodOfAJoiningHostIsWatched(t *testing.T) {
	u := newUpdater(t, makeDS(withRollback), "host-02", "host-03")
	pod := makePod(2, revB, readySince(u.now)) // ready before the statuses of the other hosts arrived
	pod.Created = u.now
	u.o.Pods, u.o.Warm = []Pod{pod}, nil
	u.planAfter(time.Second)
	if d := u.crashAgain(); !d.Status.Stuck || !d.Rollback {
		t.Errorf("stuck %t, rollback %t", d.Status.Stuck, d.Rollback)
	}
}

func TestLateFailuresNeedATenth(t *testing.T) {
	u := newWatcher(t, 20)
	if d := u.crashAgain(); d.Status.Stuck || d.Rollback {
		t.Fatal("one of 20 pods fails the update")
	}
	u.hear("host-07", tells(func(s *Status) { s.Unstable = true }))
	if u.crashAgain().Status.Stuck {
		t.Fatal("a pod that is not watched counts")
	}
	u.hear("host-07", tells(func(s *Status) { s.Verdict = verdictFailing }))
	if d := u.crashAgain(); !d.Status.Stuck || !d.Rollback || d.Status.Available {
		t.Fatalf("two of 20 pods do not fail the update: %+v", d.Status)
	}
	u.expect("pod web-2 failed after its update")
}

func TestLateFailuresThatAreIgnored(t *testing.T) {
	for name, change := range map[string]func(*updater){
		"relabeled":        func(u *updater) { u.view.Revision, u.o.Pods[0].Revision, u.o.Pods[0].Kept = "cccc", "cccc", true },
		"after a rollback": func(u *updater) { u.view.Update = rollbackFrom("cccc") },
		"after the watch":  func(u *updater) { u.planAfter(protect.MinWatchTime) },
		"after a long reboot": func(u *updater) {
			u.o.Memory.Watch.Restart(u.now.Add(time.Hour))
			u.planAfter(time.Hour)
			u.planAfter(time.Minute)
		},
	} {
		u := newWatcher(t, 2)
		change(u)
		if d := u.crashAgain(); d.Status.Stuck || d.Rollback {
			t.Errorf("%s: %+v", name, d.Memory)
		}
	}
}

func TestLateFailureAfterARebootInTheWatch(t *testing.T) {
	u := newWatcher(t, 2)
	u.o.Memory.Watch.Restart(u.now.Add(time.Minute))
	for _, d := range []time.Duration{time.Minute, 6 * time.Second, 4 * time.Second, time.Minute} {
		u.planAfter(d)
	}
	if !u.crashAgain().Rollback {
		t.Error("the reboot has used up the watch")
	}
}

// A host that shuts down removes its pod.
func TestLateFailureOutlastsThePod(t *testing.T) {
	u := newWatcher(t, 2)
	u.hear("host-02", tells(func(s *Status) { s.Revision, s.Updated, s.Unstable = revA, false, true }))
	u.crashAgain()
	u.o.Pods = nil
	s := heard(t, u.plan().Status)
	if !s.Stuck || !(PeerStatus{Status: s}).Peer(revB).FailedLate {
		t.Errorf("the halt has ended: %+v", s)
	}
	door := newUpdater(t, u.view.DaemonSet, "host-02")
	door.hear("host-02", func(w *PeerStatus) { w.Status = s })
	if door.planAfter(time.Hour).Rollback {
		t.Error("a door rolls back during an outage")
	}
}

func TestLateFailureThatOutlastsAnOutage(t *testing.T) {
	u := newWatcher(t, 2)
	u.hear("host-02", tells(func(s *Status) { s.Revision, s.Updated, s.Unstable = revA, false, true }))
	u.crashAgain()
	u.hear("host-02", tells(func(s *Status) { s.Unstable = false }))
	if d := u.crashAgain(); !d.Status.Stuck || d.Rollback {
		t.Errorf("the pod has no time to recover: %+v", d.Memory)
	}
	u.planAfter(7 * time.Minute)
	if !u.crashAgain().Rollback {
		t.Error("the revision is never rolled back")
	}
}

func TestVerdictsAreEncoded(t *testing.T) {
	for v := range verdictFailed + 1 {
		s := largest()
		s.Verdict, s.Kept, s.Override = v, true, 3
		if got := heard(t, s); got.Verdict != v || !got.Kept || got.Override != 3 {
			t.Errorf("%d is decoded as %+v", v, got)
		}
	}
}

func TestRollbackStartsNoOtherRollback(t *testing.T) {
	var history []*appsv1.ControllerRevision
	ds := makeDS()
	for _, image := range []string{"a", "b", "c"} {
		ds.Spec.Template.Spec.Containers[0].Image = image
		history = NextHistory(history, ds, nil)
	}
	if again, whyNot := RollbackTarget(ds, history, rollbackFrom(revA), became(badly)); again != nil || !strings.Contains(whyNot, "result of an automatic rollback") {
		t.Errorf("the reason is %q", whyNot)
	}
}

// The restored revision has no outcome, and the first wave is held.
func TestRollbackSkipsWavesOnlyForTheFailedRevision(t *testing.T) {
	for revision, want := range map[string]uint{revA: 2, "cccc": 1} {
		u := newUpdater(t, makeDS(), "host-02")
		u.view.DaemonSet.Annotations = map[string]string{protect.Waves: "zone=a", "picket.io/wave-soak": "Hold"}
		u.view.Waves, u.view.Update = WavesOf(u.view.DaemonSet), rollbackFrom(revA)
		u.view.Common.Stage = Stage{Waves: 2}
		u.hear("host-02", tells(func(s *Status) { s.Revision, s.Aside = revision, true }))
		if got := u.plan().Stage; got != want {
			t.Errorf("beside a pod of revision %s, the next stage is %d, want %d", revision, got, want)
		}
	}
}
