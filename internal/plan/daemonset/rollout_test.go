package daemonset

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/picketd/picket/internal/spec/protect"
)

// updater is host-01 of a fleet, with an available pod of the older revision and the next one prepared.
type updater struct {
	t    *testing.T
	view View
	o    Observed
	now  time.Time
}

// newUpdater is in a fleet with others, which all have told what there is to know: their pods are of the older revision, and available.
func newUpdater(t *testing.T, ds *appsv1.DaemonSet, others ...string) *updater {
	u := &updater{t: t, view: viewOf(ds), now: t0, o: Observed{Pods: []Pod{makePod(1, revA, ready)}, Warm: warmed}}
	u.view.Others = map[string]PeerStatus{}
	for _, node := range others {
		u.view.Common.Roster[node] = Entry{Number: 1}
	}
	u.view.Digest = u.view.Common.Digest()
	for _, node := range others {
		u.view.Others[node] = PeerStatus{Told: true, Status: Status{
			Node: node, View: u.view.Digest, Generation: 1, Placed: true, HasPod: true, Ready: true, Available: true, Revision: revA,
		}}
	}
	return u
}

// hear changes what another host says.
func (u *updater) hear(node string, change func(*PeerStatus)) {
	w := u.view.Others[node]
	change(&w)
	u.view.Others[node] = w
}

func done(w *PeerStatus) { w.Status.Revision, w.Status.Updated = revB, true }
func unavailable(w *PeerStatus) {
	w.Status.Ready, w.Status.Available, w.Status.Code = false, false, CodeCrashLoopBackOff
}
func lost(w *PeerStatus)                      { w.Failed = true }
func tells(c func(*Status)) func(*PeerStatus) { return func(w *PeerStatus) { c(&w.Status) } }

// plan decides and keeps what is to be kept.
func (u *updater) plan() Decision {
	d := Plan(u.view, Self{Node: makeNode(nil)}, u.o, u.now)
	if !d.WakeUp.IsZero() && !d.WakeUp.After(u.now) {
		u.t.Errorf("wake-up %v is not after %v: the loop would spin", d.WakeUp, u.now)
	}
	u.o.Memory, u.o.Said = d.Memory, d.Said
	return d
}

func (u *updater) expect(why string, want ...string) Decision {
	u.t.Helper()
	d := u.plan()
	if got := said(d); !slices.Equal(got, want) {
		u.t.Errorf("got %q, want %q; %s", got, want, d.Status.Reason)
	}
	if !strings.Contains(d.Status.Reason, why) {
		u.t.Errorf("reason %q, want %q", d.Status.Reason, why)
	}
	return d
}

const takeDown = "delete uid-1 RollingUpdate"

func TestPodOfAJoiningHostHasADeadline(t *testing.T) {
	u := newUpdater(t, makeDS(withRollback), "host-02", "host-03")
	u.o.Pods, u.o.Warm = []Pod{makePod(2, revB)}, nil // created before the statuses of the other hosts arrived
	if d := u.plan(); !d.WakeUp.Equal(t0.Add(defaultDeadline)) {
		t.Fatalf("wake-up at %v", d.WakeUp)
	}
	if d := u.planAfter(defaultDeadline); !d.Status.Stuck || !d.Rollback {
		t.Errorf("stuck %t, rollback %t", d.Status.Stuck, d.Rollback)
	}
}

func TestTheFirstByNameStarts(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-02", "host-03")
	d := u.expect("", takeDown)
	if !d.Memory.Updating || !d.Status.Updating || d.Memory.Since != t0 || d.Status.View != u.view.Digest {
		t.Errorf("it does not say that it updates: %+v %+v", d.Memory, d.Status)
	}
}

func TestAHostUpdatesUntilANewPodIsAvailable(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-02")
	u.expect("", takeDown)
	u.o.Pods[0].Terminating = true
	u.expect("terminating")
	u.o.Pods[0].Ended = true
	if d := u.expect("", "create bbbb SuccessfulCreate"); d.Actions[0].Message != "replaces pod web-1 of revision aaaa, which has exited" {
		t.Errorf("it says %q", d.Actions[0].Message)
	}
	before, after := u.o.Pods[0], u.o.Pods[0]
	before.Name, before.Created = "web-0", before.Created.Add(-time.Second)
	after.Name, after.Created = "web-2", after.Created.Add(time.Second)
	u.o.Pods = []Pod{before, after, u.o.Pods[0]}
	if d := u.expect("", "create bbbb SuccessfulCreate"); d.Actions[0].Message != "replaces pod web-2 of revision aaaa, which has exited" {
		t.Errorf("of several that have ended it says %q", d.Actions[0].Message)
	}
	u.o.Pods = nil
	if d := u.expect("", "create bbbb SuccessfulCreate"); d.Actions[0].Message != "replaces the pod that the update stopped" {
		t.Errorf("it says %q", d.Actions[0].Message)
	}
	u.o.Pods = []Pod{makePod(2, revB)}
	if d := u.expect("not ready"); !d.Status.Updating {
		t.Error("it says that it does not update any more while its pod is not ready")
	}
	u.o.Pods[0].Ready, u.o.Pods[0].ReadySince, u.o.Pods[0].Created = true, t0, t0.Add(-20*time.Millisecond)
	if d := u.expect("counts as available"); !d.Status.Updating || !d.WakeUp.Equal(t0.Add(minSettleTime)) {
		t.Errorf("a pod that has been ready for no time is available: %+v", d.Status)
	}
	u.o.Pods[0].Restarts = 1
	if d := u.plan(); !d.WakeUp.Equal(t0.Add(probationTime)) {
		t.Errorf("one that has failed once is trusted at %v", d.WakeUp)
	}
	u.o.Pods[0].Restarts, u.o.Pods[0].Created = 0, t0.Add(-200*time.Millisecond)
	if d := u.plan(); !d.WakeUp.Equal(t0.Add(settleFactor * 200 * time.Millisecond)) {
		t.Errorf("one that started slowly is trusted at %v", d.WakeUp)
	}
	u.o.Pods[0].Created = t0.Add(-20 * time.Millisecond)
	u.now = t0.Add(minSettleTime)
	if d := u.expect(""); d.Status.Updating || !d.Status.Available {
		t.Errorf("it updates for ever: %+v", d.Status)
	}
	u.now = t0.Add(probationTime)
	if d := u.expect(""); !d.Memory.Since.IsZero() {
		t.Errorf("its turn is never forgotten: %+v", d.Memory)
	}
}

// What a person reads when a host does not start, here and, in 120 bytes, elsewhere.
func TestWhyNot(t *testing.T) {
	const old = "pod web-1 runs an older revision: "
	first := func(w *PeerStatus) { w.Status.Node = "host-00" }
	for _, c := range []struct {
		code   Code
		ds     *appsv1.DaemonSet
		change func(u *updater)
		here   string
	}{
		{CodeUnheard, nil, func(u *updater) { u.view.Others["host-00"] = PeerStatus{} }, "waiting for host-00, which has not reported on this DaemonSet yet"},
		{CodeFailed, nil, func(u *updater) { u.hear("host-00", lost) }, "waiting for host-00, which is unreachable; if it is permanently gone, remove it with picket delete node"},
		{CodeUnacknowledged, nil, func(u *updater) {
			u.plan()
			u.view.Common.Configs = []byte("new")
			u.view.Digest = u.view.Common.Digest()
		}, "waiting for host-00 +1, which has not acknowledged this update yet"},
		{CodeUpdating, nil, func(u *updater) { u.hear("host-00", tells(func(s *Status) { s.Updating = true })) }, "waiting for host-00, which is being updated"},
		{CodeUnavailable, nil, func(u *updater) { u.hear("host-00", unavailable) }, "waiting for host-00, which has no available pod (pod  is not ready: CrashLoopBackOff)"},
		{CodeBefore, nil, func(*updater) {}, "waiting for host-00, which is earlier in the update order"},
		{CodeReturned, nil, func(u *updater) { u.view.Common.Exclusions = map[string]Exclusion{"host-00": {Entry: 1}} }, "waiting for host-00, which can no longer be skipped: it is reachable again, or it had already received the new version"},
		{CodeStranger, makeDS(func(ds *appsv1.DaemonSet) { ds.Spec.UpdateStrategy = rolling(intstr.FromInt32(2), intstr.FromInt32(0)) }), func(u *updater) {
			u.hear("host-02", tells(func(s *Status) { s.View, s.Placed = Digest{9}, false }))
			u.hear("host-00", done)
			u.view.Common.Exclusions = map[string]Exclusion{"host-02": {}}
		}, "waiting for host-02, which"},
		{CodeHalted, makeDS(func(ds *appsv1.DaemonSet) { ds.Spec.UpdateStrategy = rolling(intstr.FromInt32(3), intstr.FromInt32(0)) }), func(u *updater) {
			u.hear("host-02", unavailable)
			u.hear("host-02", tells(func(s *Status) { s.Stuck, s.Updating = true, true }))
		}, "waiting for host-02, whose update is stuck, so the rollout is halted (pod  is not ready: CrashLoopBackOff)"},
		{CodeRaising, nil, func(u *updater) { u.view.Common.Exclusions = map[string]Exclusion{"host-01": {Entry: 1}} }, "waiting for all hosts to acknowledge this host again"},
		{CodePreparing, nil, func(u *updater) { u.o.Warm = []Warm{{UID: "warm", Since: t0, Revision: revB}} }, "the new pod is being prepared"},
		{CodeAside, nil, func(u *updater) {
			u.o.Warm = []Warm{{UID: "warm", Since: t0, Revision: revB, Trouble: "ErrImagePull: not found"}}
		}, "the new pod cannot be created: ErrImagePull: not found"},
	} {
		t.Run(c.code.String(), func(t *testing.T) {
			if c.ds == nil {
				c.ds = makeDS()
			}
			u := newUpdater(t, c.ds, "host-00", "host-02")
			u.hear("host-00", first)
			u.o.Pods[0].UID = podUID
			c.change(u)
			d := u.expect(old + c.here)
			if d.Status.Code != c.code && c.code != CodeStranger {
				t.Errorf("code %v", d.Status.Code)
			}
			if heard(t, d.Status).Code != d.Status.Code {
				t.Error("others hear something else")
			}
		})
	}
}

func TestNoTurnBeginsBeforeTheNextPodIsPrepared(t *testing.T) {
	for action, ds := range map[string]*appsv1.DaemonSet{takeDown: makeDS(), "create bbbb SuccessfulCreate": makeDS(surging)} {
		u := newUpdater(t, ds, "host-02")
		u.o.Warm = nil
		u.expect("being prepared", "prepare bbbb Preparing")
		u.o.Warm = []Warm{{UID: "images", Since: t0, Revision: revB, Prepared: true, ImagesOnly: true}}
		u.expect("being prepared", "prepare bbbb Preparing")
		u.o.Warm = []Warm{{UID: "warm", Since: t0, Revision: revB}}
		u.expect("being prepared")
		u.o.Warm[0].Prepared = true
		u.expect("", action)
	}
}

// With maxSurge the turn ends when the new pod is available and the old one was told to stop, however long that takes.
func TestTheEndOfASurge(t *testing.T) {
	u := newUpdater(t, makeDS(surging), "host-02")
	u.expect("", "create bbbb SuccessfulCreate")
	u.o.Warm = nil
	u.o.Pods = append(u.o.Pods, makePod(2, revB, ready))
	d := u.expect("", "delete "+u.o.Pods[0].UID+" RollingUpdate")
	if !d.Status.Updating {
		t.Error("its turn is over before the old pod was told to stop")
	}
	u.o.Pods[0].Terminating, u.now = true, d.WakeUp
	if d := u.expect(""); d.Status.Updating || !d.Status.Available || d.Memory.Updating {
		t.Errorf("it waits for the end of the old pod: %+v", d.Status)
	}
}

func TestFarFromItsTurnAHostPullsImagesOnly(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-00", "host-00a", "host-00b", "host-00c")
	u.o.Warm = nil
	u.expect("", "prefetch bbbb Preparing")
	images := Warm{UID: "images", Revision: revB, ImagesOnly: true, Prepared: true}
	u.o.Warm = []Warm{images}
	u.expect("")
	u.view.Revision = "cccc"
	u.expect("", "prefetch cccc Preparing", "discard images Preparing")
	u.view.Revision = revB
	u.hear("host-00", done)
	u.expect("", "prepare bbbb Preparing")
	u.o.Warm = append(u.o.Warm, Warm{UID: "warm", Revision: revB})
	u.expect("", "discard images Preparing")
}

// Images are pulled ahead for a turn that is to come, and no longer.
func TestPullingAheadStops(t *testing.T) {
	for name, c := range map[string]func(u *updater){
		"when the update is paused":         func(u *updater) { pausing(u.view.DaemonSet) },
		"when the pod is not placed":        func(u *updater) { selecting("disktype", "hdd")(u.view.DaemonSet) },
		"when the host is up to date":       func(u *updater) { u.o.Pods[0].Revision = revB },
		"when pods wait for their deletion": func(u *updater) { deleting(u.view.DaemonSet) },
		"with the DaemonSet":                func(u *updater) { u.view.DaemonSet = nil },
	} {
		t.Run(name, func(t *testing.T) {
			u := newUpdater(t, makeDS(), "host-00", "host-00a", "host-00b", "host-00c")
			u.o.Warm = []Warm{{UID: "images", Revision: revB, ImagesOnly: true}}
			u.expect("")
			c(u)
			if got := said(u.plan()); !slices.Contains(got, "discard images Preparing") {
				t.Errorf("it goes on: %q", got)
			}
		})
	}
}

// What the next pod waits for may never answer: by the deadline of a turn its host stands aside.
func TestAPodThatIsNeverPrepared(t *testing.T) {
	u := newUpdater(t, makeDS(func(ds *appsv1.DaemonSet) { ds.Annotations = map[string]string{protect.Deadline: "20"} }), "host-02")
	u.o.Warm = []Warm{{UID: "warm", Since: t0, Revision: revB}}
	if d := u.expect("being prepared"); d.Status.Aside || !d.WakeUp.Equal(t0.Add(20*time.Second)) {
		t.Errorf("it looks again at %v", d.WakeUp)
	}
	u.now = t0.Add(20 * time.Second)
	if d := u.expect("the new pod cannot be created: DeadlineExceeded: still being prepared since " + formatTime(t0)); !d.Status.Aside {
		t.Error("it does not stand aside")
	}
	u.o.Warm[0].Prepared = true
	if d := u.expect("to acknowledge this host again"); d.Status.Aside || !d.Raise {
		t.Error("it stays aside")
	}
}

func TestWhatWasPreparedOfAnotherRevisionIsDropped(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-02")
	u.o.Warm = []Warm{{UID: "warm", Since: t0, Revision: "cccc", Prepared: true}}
	u.expect("", "discard warm Preparing", "prepare bbbb Preparing")
	u.o.Pods = []Pod{makePod(1, revB, ready)}
	u.expect("", "discard warm Preparing")
}

// Another version comes while the old pod ends, which may take its whole grace period: the image is pulled meanwhile, not after it.
func TestTheNextPodIsPreparedWhileTheOldOneEnds(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-02")
	u.expect("", takeDown)
	u.o.Pods[0].Terminating = true
	u.expect("terminating")
	u.view.Revision, u.view.Generation, u.view.Common.Generation = "cccc", 2, 2
	u.expect("terminating", "prepare cccc Preparing")
	u.o.Warm = []Warm{{UID: "warm", Since: t0, Revision: "cccc"}}
	u.expect("terminating")
}

// However many may be down at a time, a host tells a few directly: those that have not begun. The others hear it in a moment.
func TestFewAreToldDirectly(t *testing.T) {
	var others []string
	for i := range 100 {
		others = append(others, fmt.Sprintf("host-%03d", 100+i))
	}
	u := newUpdater(t, makeDS(func(ds *appsv1.DaemonSet) {
		ds.Spec.UpdateStrategy = rolling(intstr.FromString("100%"), intstr.FromInt32(0))
	}), others...)
	u.hear("host-100", tells(func(s *Status) { s.Updating, s.Available = true, false }))
	if next := u.plan().Next; len(next) != maxDirectRecipients || next[0] != "host-101" {
		t.Errorf("%d are told directly: %v", len(next), next)
	}
}

// A host that cannot make the next pod says so and holds nobody up; when it can after all, all agree about it anew before it starts.
func TestAHostThatStandsAside(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-02")
	u.o.Warm = []Warm{{UID: "warm", Since: t0, Revision: revB, Trouble: "DiskFull: 3 MB left", TroubleSince: t0}}
	if d := u.expect("being prepared"); d.Status.Aside || !d.WakeUp.Equal(t0.Add(abstainAfter)) {
		t.Errorf("it stands aside at once: %+v", d.Status)
	}
	u.now = t0.Add(abstainAfter)
	if d := u.expect("cannot be created: DiskFull: 3 MB left"); !d.Status.Aside || d.Status.View != u.view.Digest || d.Memory.Away != u.view.Digest {
		t.Errorf("it does not stand aside: %+v", d.Status)
	}
	u.o.Warm = []Warm{{UID: "warm", Since: t0, Revision: revB, Prepared: true}}
	if d := u.expect("to acknowledge this host again"); !d.Raise {
		t.Error("its entry is not raised")
	}
	u.view.Common.Roster["host-01"] = Entry{Number: 2}
	u.view.Digest = u.view.Common.Digest()
	u.hear("host-02", tells(func(s *Status) { s.View = u.view.Digest }))
	u.expect("", takeDown)
}

func TestAnUpdateGoesOnWithoutALostHost(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-00", "host-02")
	u.hear("host-00", func(w *PeerStatus) { w.Failed, w.Status.Generation, w.Status.View = true, 0, Digest{} })
	if d := u.expect("waiting for host-00"); len(d.Exclude) != 1 || d.Exclude["host-00"] != 1 {
		t.Errorf("excluded are %v", d.Exclude)
	}
	u.view.DaemonSet.Annotations = map[string]string{AnnotationUnreachable: "Count"}
	if d := u.plan(); len(d.Exclude) > 0 {
		t.Errorf("excluded are %v", d.Exclude)
	}
	u.view.DaemonSet.Annotations = nil
	u.hear("host-00", func(w *PeerStatus) { w.Status.Generation = 1 }) // it may have died of it
	if d := u.plan(); len(d.Exclude) > 0 {
		t.Errorf("excluded are %v", d.Exclude)
	}
}

func TestOnlyAConfigIsNew(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-00")
	u.view.Config, u.o.Warm = "new", []Warm{{UID: "warm", Since: t0, Revision: revB, Config: "new", Prepared: true}}
	u.o.Pods = []Pod{makePod(1, revB, ready)}
	u.expect("pod web-1 runs an older revision: waiting for host-00")
	u.hear("host-00", done)
	d := u.expect("", takeDown)
	if want := "revision bbbb with its new ConfigMaps and Secrets replaces pod web-1 of revision bbbb"; d.Actions[0].Message != want {
		t.Errorf("it says %q", d.Actions[0].Message)
	}
}

// While nothing is to be updated, a host that joins does not make all the others speak.
func TestTheRosterIsAcknowledgedWhileSomethingIsToBeUpdated(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-02")
	u.o.Pods = []Pod{makePod(1, revB, ready)}
	u.hear("host-02", done)
	before := u.plan().Status.View
	u.view.Common.Roster["host-03"] = Entry{Number: 1}
	u.view.Digest = u.view.Common.Digest()
	if now := u.plan().Status.View; now != before || now == (Digest{}) {
		t.Errorf("%x is told after %x", now, before)
	}
	u.hear("host-02", tells(func(s *Status) { s.Revision, s.Updated = revA, false }))
	if now := u.plan().Status.View; now != u.view.Digest {
		t.Errorf("%x is told while there is something to do", now)
	}
}

func TestBlocked(t *testing.T) {
	good := Status{Generation: 1, Placed: true, HasPod: true, Ready: true, Available: true, Updated: true, Revision: revB}
	with := func(node string, change func(*Status)) Status {
		s := good
		s.Node = node
		change(&s)
		return s
	}
	old := with("a", func(s *Status) { s.Updated, s.Revision = false, revA })
	waits := func(code Code, detail string) Status {
		return with("a", func(s *Status) { s.Updated, s.Revision, s.Code, s.Detail = false, revA, code, detail })
	}
	unheardOf := func(s *Status) { *s = Status{Node: s.Node, Unheard: true, Silent: "not reachable"} }
	for name, c := range map[string]struct {
		ds    *appsv1.DaemonSet
		words []Status
		want  string
	}{
		"done":         {makeDS(), []Status{good}, "NotBlocked: the rollout is not blocked"},
		"under way":    {makeDS(), []Status{old, with("b", func(s *Status) { s.Updating, s.Available = true, false })}, "NotBlocked: the rollout is not blocked"},
		"stuck":        {makeDS(), []Status{old, with("b", func(s *Status) { s.Stuck, s.Updating, s.Available, s.Reason = true, true, false, "it crashes" })}, "HostStuck: halted: a new pod did not become available within the progress deadline. Apply a working version (b: it crashes)"},
		"lost in turn": {makeDS(), []Status{old, with("b", func(s *Status) { s.Updating, s.Available, s.Silent = true, false, "not reachable" })}, "HostLost: waiting for unreachable hosts; remove a host that is permanently gone with picket delete node (b: not reachable)"},
		"lost before":  {makeDS(), []Status{old, with("b", func(s *Status) { s.Generation, s.Silent = 0, "not reachable" })}, "NotBlocked: the rollout is not blocked"},
		"lost before, and waited for": {
			makeDS(),
			[]Status{waits(CodeFailed, "host-with-a-long-name-1"), with("host-with-a-long-name-1", unheardOf), with("c", unheardOf)},
			"HostLost: waiting for unreachable hosts; remove a host that is permanently gone with picket delete node (host-with-a-long-name-1: not reachable)",
		},
		"one of several": {
			makeDS(),
			[]Status{waits(CodeFailed, "host-with-a-lon… +1"), with("host-with-a-long-name-1", unheardOf)},
			"HostLost: waiting for unreachable hosts; remove a host that is permanently gone with picket delete node (host-with-a-long-name-1: not reachable)",
		},
		"heard, and behind": {
			makeDS(),
			[]Status{old, with("b", func(s *Status) { s.Generation, s.Unheard, s.Late = 0, true, true })},
			"HostBehind: waiting for hosts that are reachable but have not applied the change; check their picketd logs (b: the host has not acknowledged the latest change yet)",
		},
		"a pod fails by itself": {
			makeDS(),
			[]Status{waits(CodeUnavailable, "b"), with("b", func(s *Status) { s.Available, s.Late, s.Reason = false, true, "it crashes" }), with("c", func(s *Status) { s.Available = false })},
			"HostUnavailable: waiting for hosts whose pod is not available (b: it crashes)",
		},
		"a pod begins": {
			makeDS(),
			[]Status{waits(CodeUnavailable, "b"), with("b", func(s *Status) { s.Available, s.Reason = false, "it is pending" })},
			"NotBlocked: the rollout is not blocked",
		},
		"lost when done": {makeDS(), []Status{good, with("b", func(s *Status) { s.Silent = "not reachable" })}, "NotBlocked: the rollout is not blocked"},
		"aside":          {makeDS(), []Status{with("b", func(s *Status) { s.Aside, s.Updated, s.Reason = true, false, "no image" })}, "CannotMakePod: some hosts cannot create the new pod and keep their current pod (b: no image)"},
		"paused":         {makeDS(pausing), []Status{old}, "Paused: the update is paused; to continue, run picket rollout resume (a: pod  runs an older revision: the update is paused"},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "paused" {
				c.words[0].Code = CodePaused
			}
			var got string
			for _, condition := range sumOf(c.ds, c.words).Conditions {
				if condition.Type == ConditionBlocked {
					got = condition.Reason + ": " + condition.Message
				}
				if condition.Type == ConditionProgressing && (condition.Reason == "ProgressDeadlineExceeded") != strings.HasPrefix(name, "stuck") {
					t.Errorf("progressing is %s", condition.Reason)
				}
			}
			if !strings.HasPrefix(got, c.want) {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}

// A side of a cut that thought all others lost excludes them: each raises its entry, though the others are not back yet either.
func TestAllAreExcludedAtOnce(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-00", "host-02")
	u.view.Common.Exclusions = map[string]Exclusion{"host-00": {Entry: 1}, "host-01": {Entry: 1}}
	if d := u.plan(); !d.Raise || d.Status.View != (Digest{}) {
		t.Errorf("it does not raise its entry: %s", d.Status.Reason)
	}
}

// After the clock was set back a healthy pod has been ready since a time to come: it is not replaced without leave.
func TestTheClockIsSetBack(t *testing.T) {
	u := newUpdater(t, makeDS(), "host-00")
	u.o.Pods[0].ReadySince = t0.Add(time.Hour)
	u.expect("waiting for host-00")
}

// defaultDeadline is the documented default of picket.io/progress-deadline.
const defaultDeadline = 600 * time.Second
