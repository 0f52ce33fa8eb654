package daemonset

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
)

// In an update in waves users learn which wave is open, who is waited for, until when, and what to type. The hosts a, b and c are waves of
// their own.
func TestWhyInWaves(t *testing.T) {
	_, old, current := webInTwoRevisions(t)
	done := func(node string) Status { return whyWord(node, current, true) }
	later := func(node string, wave int) Status {
		return whyWord(node, old, false, says(CodeWave, fmt.Sprintf("%d/3", wave)), func(w *Status) { w.Aside = true })
	}
	for _, tt := range []struct {
		name, soak              string
		stage                   uint
		words                   []Status
		state, message, command string
		waves                   string
	}{
		{
			"the canary's turn", "", 1,
			[]Status{whyWord("a", old, false, updating), later("b", 2), later("c", 3)},
			reasons.Progressing, "0 of 3 pods are updated; wave 1 of 3 (host=a) is in progress, waiting for a", "", "Open 0/1, Waiting 0/1, Waiting 0/1",
		},
		{
			"the canary has not heard that its wave is open", "Hold", 1,
			[]Status{later("a", 1), later("b", 2), later("c", 3)},
			reasons.Progressing, "0 of 3 pods are updated; wave 1 of 3 (host=a) is in progress, waiting for a", "", "Open 0/1, Waiting 0/1, Waiting 0/1",
		},
		{
			"one has not heard of the change", "Hold", 0,
			[]Status{later("a", 1), later("b", 2), whyWord("c", old, true, unheard)},
			reasons.Progressing, "0 of 3 pods are updated; wave 1 of 3 (host=a) begins when c has acknowledged it", "", "Waiting 0/1, Waiting 0/1, Waiting 0/1",
		},
		{
			"the canary has to prove itself", "10m", 1,
			[]Status{whyWord("a", current, true, says(CodeSoaking, "2026-12-21T12:13:05Z")), later("b", 2), later("c", 3)},
			reasons.Progressing, "1 of 3 pods are updated; wave 1 of 3 (host=a) ends at 2026-12-21T12:13:05Z if its pods stay available", "",
			"Soaking 1/1 until 12:13:05, Waiting 0/1, Waiting 0/1",
		},
		{
			"a user decides", "Hold", 1,
			[]Status{done("a"), later("b", 2), later("c", 3)},
			reasons.Held, "held: 1 of 3 pods are updated; wave 1 of 3 (host=a) is updated and awaits promotion", "picket rollout promote ds/web", "Held 1/1, Waiting 0/1, Waiting 0/1",
		},
		{
			"a user decides, and a host was lost before its wave", "Hold", 1,
			[]Status{done("a"), later("b", 2), whyWord("c", old, false, says(CodeWave, "3/3"), gone)},
			reasons.Held, "held: 1 of 3 pods are updated; wave 1 of 3 (host=a) is updated and awaits promotion", "picket rollout promote ds/web", "Held 1/1, Waiting 0/1, Waiting 0/1",
		},
		{
			"the canary is lost in its turn", "Hold", 1,
			[]Status{whyWord("a", old, false, updating, gone), later("b", 2), later("c", 3)},
			reasons.Blocked, "blocked: 0 of 3 pods are updated; waiting for unreachable hosts that may come back: a", "picket delete node a  # only if the host is permanently gone",
			"Open 0/1, Waiting 0/1, Waiting 0/1",
		},
		{
			"the selector of the first wave is misspelt", "Hold", 1,
			[]Status{later("b", 2), later("c", 3)},
			reasons.Blocked, "blocked: 0 of 2 pods are updated; wave 1 of 3 (host=a) matches no host that runs this DaemonSet",
			"picket get nodes --show-labels  # then correct the labels or the annotation picket.io/waves; to skip the wave, run: picket rollout promote ds/web",
			"Stuck 0/0, Waiting 0/1, Waiting 0/1",
		},
		{
			"the canary was unreachable before the update", "Hold", 1,
			[]Status{whyWord("a", old, true, unheard, gone), later("b", 2), later("c", 3)},
			reasons.Blocked, "blocked: 0 of 3 pods are updated; no host in wave 1 of 3 (host=a) has run the new revision",
			"picket rollout promote ds/web  # the other hosts then get the revision untested", "Stuck 0/1, Waiting 0/1, Waiting 0/1",
		},
		{
			"the canary cannot make the pod", "Hold", 1,
			[]Status{whyWord("a", old, false, func(w *Status) { w.Aside = true }, says(CodeAside, "")), later("b", 2), later("c", 3)},
			reasons.Blocked, "blocked: 0 of 3 pods are updated; a cannot create the new pod", "picket rollout undo ds/web", "Stuck 0/1, Waiting 0/1, Waiting 0/1",
		},
		{
			"between two waves", "Hold", 2,
			[]Status{done("a"), whyWord("b", old, false, updating), later("c", 3)},
			reasons.Progressing, "1 of 3 pods are updated; wave 2 of 3 (host=b) begins when b has acknowledged it", "", "Done 1/1, Waiting 0/1, Waiting 0/1",
		},
		{
			"only a lost host is left", "Hold", 4,
			[]Status{done("a"), done("b"), whyWord("c", old, false, says(CodeWave, "3/3"), gone)},
			reasons.Progressing, "2 of 3 pods are updated, 2 available; not available: c", "", "Done 1/1, Done 1/1, Open 0/1",
		},
		{
			"the last wave, and one that came too late for its own", "Hold", 5,
			[]Status{whyWord("a", old, false), done("b"), whyWord("c", old, false, updating)},
			reasons.Progressing, "1 of 3 pods are updated; c is updating", "", "Done 0/0, Done 1/1, Open 0/2",
		},
		{
			"a new DaemonSet starts everywhere", "Hold", 0,
			[]Status{done("a"), {Node: "b", Generation: 2, Placed: true}, {Node: "c", Generation: 2}},
			reasons.Progressing, "1 of 2 pods are updated, 1 available; not available: b", "", "Done 1/1, Open 0/1, Done 0/0",
		},
		{
			"all is done", "Hold", 0,
			[]Status{done("a"), done("b"), done("c")},
			reasons.Complete, "complete: 3 of 3 pods are updated to revision 2 and available", "", "Done 1/1, Done 1/1, Done 1/1",
		},
	} {
		q, _, _ := webInTwoRevisions(t, func(ds *appsv1.DaemonSet) {
			ds.Annotations = map[string]string{protect.Waves: "host=a; host=b", protect.WaveSoak: tt.soak}
		})
		course := WaveProgress{Waves: WavesOf(q.ds), Stage: Stage{Waves: 3, Number: tt.stage}}
		judgment := judgmentOf(q.ds, tt.words, Rest{Course: course})
		nodes := map[string]*corev1.Node{}
		for _, w := range tt.words {
			nodes[w.Node] = &corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"host": w.Node}}}
		}
		why := NewWhy(judgment, q.history, tt.words, nodes, course)
		if r := why.Rollout; r.State != tt.state || r.Message != tt.message || r.Command != tt.command {
			t.Errorf("%s:\n got %s %q %q\nwant %s %q %q", tt.name, r.State, r.Message, r.Command, tt.state, tt.message, tt.command)
		}
		if got := shortWaves(why.Waves); got != tt.waves {
			t.Errorf("%s:\n got %s\nwant %s", tt.name, got, tt.waves)
		}
	}
}

// shortWaves has the state of each wave, and how many of its hosts are updated.
func shortWaves(waves []whyinfo.Wave) string {
	var texts []string
	for _, w := range waves {
		text := fmt.Sprintf("%s %d/%d", w.State, w.Updated, w.Hosts)
		if w.Until != nil {
			text += " until " + w.Until.Format(time.TimeOnly)
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, ", ")
}

// The hosts that are done are only counted in a sum. They have tried the revision all the same.
func TestSumOfAHeldWave(t *testing.T) {
	ds := makeDS(func(ds *appsv1.DaemonSet) {
		ds.Namespace, ds.Annotations = "shop", map[string]string{protect.Waves: "canary", protect.WaveSoak: "Hold"}
	})
	waits := Status{Node: "b", Generation: ds.Generation, Placed: true, HasPod: true, Ready: true, Available: true, Aside: true, Revision: revA, Code: CodeWave, Detail: "2/2"}
	rest := Rest{Revision: revB, Course: WaveProgress{Waves: WavesOf(ds), Stage: Stage{Waves: 2, Number: 1}}}
	for done, want := range map[int32]string{
		0: "RolloutBlocked=True WaveStuck: no host in wave 1 of 2 (canary) has run the new revision",
		1: "RolloutBlocked=True WaveHeld: wave 1 of 2 (canary) is updated and awaits promotion; to continue, run: picket rollout promote ds/web -n shop",
	} {
		rest.Done = done
		sum, at := Sum(ds, []Status{waits}, rest)
		if state := map[int32]string{0: whyinfo.WaveStuck, 1: reasons.Held}[done]; at.Wave != 1 || at.State != state {
			t.Errorf("%d are done: the update is at %+v, want wave 1, %s", done, at, state)
		}
		for _, c := range sum.Conditions {
			if got := fmt.Sprintf("%s=%s %s: %s", c.Type, c.Status, c.Reason, c.Message); c.Type == ConditionBlocked && got != want {
				t.Errorf("%d are done:\n got %s\nwant %s", done, got, want)
			}
		}
	}
	ds.Annotations[AnnotationPaused] = "true"
	sum, _ := Sum(ds, []Status{waits}, rest)
	for _, c := range sum.Conditions {
		if c.Type == ConditionBlocked && c.Reason != reasons.Paused {
			t.Errorf("a promotion does not help while the update is paused: %s", c.Reason)
		}
	}
}
