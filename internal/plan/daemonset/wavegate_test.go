package daemonset

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// revHeld is a revision that reached only the canary, and was then replaced by revB.
const revHeld = "held"

// newGated returns host-01 in the last wave. The wave of the canary, host-02, is open; host-03 is in the last wave, too.
func newGated(t *testing.T, change ...func(*appsv1.DaemonSet)) *updater {
	ds := makeDS(change...)
	ds.Annotations = map[string]string{protect.Waves: "canary", protect.WaveSoak: "Hold", protect.Deadline: "60"}
	u := newUpdater(t, ds, "host-02", "host-03")
	u.view.Waves, u.view.Common.Stage = WavesOf(ds), Stage{Waves: 2, Number: 1}
	u.view.Earlier, u.o.Warm = []string{revA, revHeld}, nil
	u.hear("host-02", func(w *PeerStatus) { w.Wave = 1; done(w) })
	u.hear("host-03", func(w *PeerStatus) { w.Wave = 2 })
	return u
}

// created returns the revision of the pod that a decision creates; "" if there is none.
func created(d Decision) string {
	for _, a := range d.Actions {
		if a.Kind == Create {
			return a.Revision
		}
	}
	return ""
}

func TestTheRevisionOfAPodBeforeItsWave(t *testing.T) {
	alone := func(u *updater) { delete(u.view.Others, "host-03") }
	for name, c := range map[string]struct {
		change func(*updater)
		want   string
	}{
		"its wave runs the old one": {func(*updater) {}, revA},
		"the canary still runs a revision that was never promoted": {func(u *updater) {
			u.hear("host-02", tells(func(s *Status) { s.Revision, s.Updated = revHeld, false }))
		}, revA},
		"a former canary is in its wave":        {func(u *updater) { u.hear("host-03", done); u.o.Memory.Last = revA }, revA},
		"only its own memory has the old one":   {func(u *updater) { alone(u); u.o.Memory.Last = revA }, revA},
		"only the history has the old one":      {func(u *updater) { alone(u); u.view.Fallback = revA }, revA},
		"an older release saved a permission":   {func(u *updater) { u.o.Memory.Anew = true }, revA},
		"its last revision was pruned":          {func(u *updater) { alone(u); u.o.Memory.Last, u.view.Fallback = "pruned", revA }, revA},
		"it ran the current one before":         {func(u *updater) { u.o.Memory.Last = revB }, revB},
		"the current one ran everywhere before": {func(u *updater) { u.view.Ran = true; u.hear("host-03", done) }, revB},
		"there is no update":                    {func(u *updater) { alone(u); u.view.Common.Stage.Number, u.view.Fallback = 0, revA }, revB},
		"the DaemonSet is new":                  {func(u *updater) { u.view.Others, u.view.Earlier, u.view.Common.Stage.Number = nil, nil, 0 }, revB},
		"only ConfigMaps or Secrets are updated": {func(u *updater) {
			u.view.Fallback = revA
			u.view.Update.Kind = revisionmeta.Restart
			u.hear("host-03", tells(func(s *Status) { s.Revision = revB }))
		}, revB},
	} {
		u := newGated(t)
		u.o.Pods = nil
		c.change(u)
		if got := created(u.plan()); got != c.want {
			t.Errorf("%s: it creates %q, want %q", name, got, c.want)
		}
	}
}

func TestAnUnavailablePodStaysBeforeItsWave(t *testing.T) {
	u := newGated(t)
	u.o.Pods, u.now = []Pod{makePod(1, revA)}, t0.Add(24*time.Hour)
	for _, a := range u.plan().Actions {
		if a.Kind == Delete || a.Kind == Create {
			t.Errorf("%+v", a)
		}
	}
}

// A host was in its turn for a bad revision when the next one was written. It goes back, and does not delay the first wave for ever if
// the earlier revision fails too.
func TestAGatedHostLeavesItsTurn(t *testing.T) {
	for _, change := range []func(*appsv1.DaemonSet){func(*appsv1.DaemonSet) {}, surging} {
		u := newGated(t, change)
		u.view.Common.Stage.Number = 0
		u.o.Pods, u.o.Memory = []Pod{makePod(1, revHeld)}, Memory{Updating: true, Since: t0}
		if d := u.plan(); len(d.Actions) == 0 || d.Actions[0].Kind != Delete {
			t.Fatalf("the bad pod stays: %+v", d.Actions)
		}
		u.o.Pods = nil
		if got := created(u.plan()); got != revA {
			t.Fatalf("it creates %q", got)
		}
		u.o.Pods, u.now = []Pod{makePod(2, revA, func(p *Pod) { p.Created = t0 })}, t0.Add(59*time.Second)
		if !u.plan().Status.Updating {
			t.Error("its turn has ended before the deadline")
		}
		u.now = t0.Add(time.Minute)
		if d := u.plan(); d.Status.Updating || d.Status.Stuck || !d.Status.Aside || created(d) != "" {
			t.Errorf("after the deadline: %+v", d.Status)
		}
	}
}

func TestFallback(t *testing.T) {
	for want, outcomes := range map[int][3]string{
		0: {revisionmeta.OutcomeAvailable, "", ""}, // not the one that was held
		1: {revisionmeta.OutcomeFailed, revisionmeta.OutcomeFailed, ""},
		2: {revisionmeta.OutcomeAvailable, "", revisionmeta.OutcomeAvailable},
	} {
		history := after("a", "b", "c")
		for i, outcome := range outcomes {
			metav1.SetMetaDataAnnotation(&history[i].ObjectMeta, revisionmeta.AnnotationOutcome, outcome)
		}
		if got := Fallback(history); got != RevisionHash(history[want]) {
			t.Errorf("%q: got %q, want revision %d", outcomes, got, want+1)
		}
	}
}

// Users are told that a wave is stuck from the last plan, which may be older than the statuses that they see.
func TestAWaveIsNotStuckWhileItsHostTries(t *testing.T) {
	for name, c := range map[string]struct {
		canary func(*PeerStatus)
		want   bool
	}{
		"it soaks":                  {tells(func(s *Status) { s.Code = CodeSoaking }), false},
		"it updates":                {tells(func(s *Status) { s.Updating, s.Available = true, false }), false},
		"it has an earlier view":    {tells(func(s *Status) { s.View = Digest{1} }), false},
		"it has soaked":             {func(*PeerStatus) {}, false},
		"it does not run a pod":     {tells(func(s *Status) { *s = Status{Node: s.Node, View: s.View, Generation: s.Generation} }), true},
		"it cannot create the pod":  {tells(func(s *Status) { s.Revision, s.Updated, s.Aside = revA, false, true }), true},
		"it was lost before a turn": {func(w *PeerStatus) { lost(w); w.Status.Revision, w.Status.Updated = revA, false }, true},
	} {
		u := newGated(t)
		u.hear("host-02", c.canary)
		if got := u.plan().Untried; got != c.want {
			t.Errorf("%s: the wave is stuck: %v", name, got)
		}
	}
}

// A pod that has missed its deadline is replaced when its wave is next, so the wave may have no old pod when it would open.
func TestAWaveWhosePodWasReplacedIsNotSkipped(t *testing.T) {
	for soaks, want := range map[string]uint{"1m,1m": 3, "1m,Hold": 3, "1m,0s": 5} {
		u := newUpdater(t, makeDS(), "host-02", "host-03")
		u.view.DaemonSet.Annotations = map[string]string{protect.Waves: "first; second", protect.WaveSoak: soaks}
		u.view.Waves, u.view.Common.Stage = WavesOf(u.view.DaemonSet), Stage{Waves: 3, Number: 2}
		u.hear("host-02", func(w *PeerStatus) { done(w); w.Wave = 1 })
		u.hear("host-03", func(w *PeerStatus) {
			done(w)
			w.Wave, w.Status.Available, w.Status.Aside = 2, false, true
		})
		if got := u.plan().Stage; got != want {
			t.Errorf("with the soak times %s, the next stage is %d, want %d", soaks, got, want)
		}
	}
}
