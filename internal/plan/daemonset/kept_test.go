package daemonset

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

func keptPod(p *Pod) { p.Kept = true }

func keptHost(w *PeerStatus) { done(w); w.Status.Kept = true }

func withRollback(ds *appsv1.DaemonSet) {
	ds.Annotations = map[string]string{protect.OnFailure: "Rollback"}
}

func TestAKeptPodTakesNoTurn(t *testing.T) {
	for name, change := range map[string]func(*appsv1.DaemonSet){"rolling": withRollback, "paused": pausing, "OnDelete": deleting, "surge": surging} {
		u := newUpdater(t, makeDS(change), "host-00")
		u.o.Pods, u.o.Warm = []Pod{makePod(1, revB, ready, keptPod)}, nil
		if s := u.expect("").Status; !s.Kept || !s.Updated || !s.Available || s.Updating || s.Aside {
			t.Errorf("%s: %+v", name, s)
		}
	}
}

func TestAnUndecidedPodStays(t *testing.T) {
	for _, available := range []bool{true, false} {
		for _, warm := range [][]Warm{nil, warmed} {
			u := newUpdater(t, makeDS())
			u.o.Pods[0].Undecided, u.o.Pods[0].Ready, u.o.Warm = true, available, warm
			if d := u.expect(""); d.Status.Updating || d.Status.Updated {
				t.Errorf("available %t: %+v", available, d.Status)
			}
		}
	}
}

// A pod that is not available misses a deadline only if an update has replaced an available pod with it.
func TestWhoIsBlamedForAKeptPod(t *testing.T) {
	for name, c := range map[string]struct {
		memory Memory
		stuck  bool
	}{
		"no update replaced it":        {Memory{}, false},
		"its predecessor was broken":   {Memory{Since: t0, Broken: true, Stuck: true}, false},
		"the previous update broke it": {Memory{Since: t0, Updating: true, Stuck: true}, true},
		"it crashed on probation":      {Memory{Since: t0, Stuck: true}, true},
	} {
		u := newUpdater(t, makeDS(withRollback), "host-02")
		u.o.Pods, u.o.Memory = []Pod{makePod(1, revB, keptPod)}, c.memory
		u.expect("not ready")
		u.now = t0.Add(time.Hour)
		if d := u.expect(""); d.Status.Stuck != c.stuck || d.Rollback != c.stuck {
			t.Errorf("%s: stuck %t, rollback %t", name, d.Status.Stuck, d.Rollback)
		}
	}
}

func TestAKeptPodDoesNotVouchForTheRevision(t *testing.T) {
	for _, kept := range []bool{false, true} {
		u := newUpdater(t, makeDS(), "host-02")
		u.hear("host-02", func(w *PeerStatus) { done(w); w.Status.Kept = kept })
		u.o.Pods, u.o.Memory = []Pod{makePod(2, revB)}, Memory{Since: t0, For: u.view.Common.Version(), Broken: true}
		u.now = t0.Add(time.Hour)
		if d := u.plan(); d.Status.Stuck != kept {
			t.Errorf("the other host is kept %t, and this host is stuck %t", kept, d.Status.Stuck)
		}
	}
}

func TestAKeptDoorRollsBackWhatNoHostCanCreate(t *testing.T) {
	u := newUpdater(t, makeDS(withRollback), "host-02", "host-03")
	u.o.Pods, u.o.Warm = []Pod{makePod(1, revB, ready, keptPod)}, nil
	u.hear("host-02", keptHost)
	var d Decision
	for range 2 { // the deadline starts with each failure, however old the revision is
		u.hear("host-03", tells(func(s *Status) { s.Aside, s.Code = false, CodePreparing }))
		u.plan()
		u.now = u.now.Add(24 * time.Hour)
		u.hear("host-03", tells(func(s *Status) { s.Aside, s.Code = true, CodeAside }))
		if d = u.plan(); d.Rollback || !d.WakeUp.Equal(u.now.Add(defaultDeadline+rollbackDelay)) {
			t.Fatalf("rollback %t, wake-up at %v", d.Rollback, d.WakeUp)
		}
	}
	if u.now = d.WakeUp; !u.plan().Rollback {
		t.Error("no rollback at the deadline")
	}
	u.hear("host-02", tells(func(s *Status) { s.Kept = false }))
	if u.plan().Rollback {
		t.Error("a rollback although a new pod is available")
	}
}

func TestOutcomeWithKeptPods(t *testing.T) {
	kept := Status{Generation: 1, Placed: true, HasPod: true, Available: true, Updated: true, Kept: true, Revision: revB}
	replaced, broken := kept, kept
	replaced.Kept, broken.Available = false, false
	old := Status{Generation: 1, Placed: true, HasPod: true, Available: true, Revision: revA}
	unable, away := old, old
	unable.Aside, unable.Code, away.Silent = true, CodeAside, "unreachable"
	for name, c := range map[string]struct {
		statuses []Status
		want     string
	}{
		"no pod changes":                       {[]Status{kept, kept}, revisionmeta.OutcomeAvailable},
		"the changed pod is available":         {[]Status{kept, replaced}, revisionmeta.OutcomeAvailable},
		"the changed pod cannot be created":    {[]Status{kept, broken, unable}, revisionmeta.OutcomeFailed},
		"an unchanged pod is broken":           {[]Status{broken, replaced}, ""},
		"the host that may change is away":     {[]Status{kept, kept, away}, ""},
		"a host is away, and another tried it": {[]Status{kept, replaced, away}, revisionmeta.OutcomeAvailable},
	} {
		if got := revisionOutcome(makeDS(), c.statuses, Stage{}); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestRollbackDoesNotUndoWhatKeptPodsRun(t *testing.T) {
	kept := Status{Node: "a", Generation: 1, Placed: true, HasPod: true, Available: true, Updated: true, Kept: true, Revision: revB}
	unable := Status{Node: "b", Generation: 1, Placed: true, HasPod: true, Available: true, Aside: true, Code: CodeAside, Revision: revA}
	stuck := Status{Node: "b", Generation: 1, Placed: true, HasPod: true, Updated: true, Stuck: true, Revision: revB}
	keptStuck := stuck
	keptStuck.Kept = true
	const refused = "a return to revision 1 would also undo revision 2 on hosts whose pods are available and unchanged"
	for name, c := range map[string]struct {
		previous string // the outcome of revision 2
		other    Status
		want     string // the image, or why not
	}{
		"a host cannot create its pod":        {"", unable, refused},
		"a host is stuck":                     {"", stuck, refused},
		"the previous revision has failed":    {revisionmeta.OutcomeFailed, unable, refused},
		"the previous revision was available": {revisionmeta.OutcomeAvailable, unable, "b"},
		"the previous revision broke a pod":   {"", keptStuck, "a"},
	} {
		history := after("a", "b", "c")
		metav1.SetMetaDataAnnotation(&history[0].ObjectMeta, revisionmeta.AnnotationOutcome, revisionmeta.OutcomeAvailable)
		metav1.SetMetaDataAnnotation(&history[1].ObjectMeta, revisionmeta.AnnotationOutcome, c.previous)
		got := rollbackResult(makeDS(image("c")), history, []Status{kept, c.other})
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestAKeptPodDoesNotOpenTheGate(t *testing.T) {
	u := newGated(t)
	u.hear("host-03", keptHost)
	u.o.Pods, u.o.Memory.Last = []Pod{makePod(1, revB, ready, keptPod)}, revA
	u.plan()
	u.o.Pods = nil
	if got := created(u.plan()); got != revA {
		t.Errorf("a host whose kept pod was deleted creates %q", got)
	}

	u = newGated(t)
	u.hear("host-02", keptHost)
	u.hear("host-03", keptHost)
	u.o.Pods, u.view.Common.Stage.Number, u.view.Fallback = nil, 0, revA
	if got := created(u.plan()); got != revA {
		t.Errorf("a host that joins creates %q", got)
	}
}
