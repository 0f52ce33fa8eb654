package daemonset

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/spec/protect"
)

func withWaves(waves, soak string) *appsv1.DaemonSet {
	return makeDS(func(ds *appsv1.DaemonSet) {
		ds.Annotations = map[string]string{protect.Waves: waves, protect.WaveSoak: soak}
	})
}

func TestWavesOf(t *testing.T) {
	waves := WavesOf(withWaves("canary=true; zone in (a, b),!old; ", "Hold, 10m"))
	var got []string
	for _, w := range waves {
		got = append(got, fmt.Sprintf("%q %v %t", w.Selector, w.Soak, w.Hold))
	}
	if want := `"canary=true" 0s true|"zone in (a, b),!old" 10m0s false|"" 0s false`; strings.Join(got, "|") != want {
		t.Errorf("got  %s\nwant %s", strings.Join(got, "|"), want)
	}
	for node, want := range map[string]uint{"canary=true": 1, "canary=true zone=a": 1, "zone=b": 2, "zone=b old=yes": 3, "": 3} {
		labels := map[string]string{}
		for label := range strings.FieldsSeq(node) {
			key, value, _ := strings.Cut(label, "=")
			labels[key] = value
		}
		if got := WaveOf(waves, labels); got != want {
			t.Errorf("%q is of wave %d, not %d", node, got, want)
		}
	}
	if waves := WavesOf(withWaves("canary", "1h, 5m, 0s")); waves[0].Soak != time.Hour || waves[1].Soak != 0 {
		t.Errorf("%+v", waves)
	}
	for _, none := range []*appsv1.DaemonSet{makeDS(), withWaves("", "10m"), makeDS(deleting, func(ds *appsv1.DaemonSet) { ds.Annotations = map[string]string{protect.Waves: "a"} })} {
		if waves := WavesOf(none); waves != nil {
			t.Errorf("%+v", waves)
		}
	}
	for text, want := range map[string]string{"": "must be label selectors", "a=b;;c": "must be label selectors", "a=b; c=d=e": `"c=d=e" is not a valid label selector`} {
		if _, err := ParseWaves(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", text, err)
		}
	}
	for _, text := range []string{"10", "-1m", "Hold,", "soon"} {
		if _, err := ParseWaveSoak(text); err == nil || !strings.Contains(err.Error(), "is not a duration") {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestPromoted(t *testing.T) {
	for _, c := range []struct {
		stage uint
		all   bool
		next  uint
		ok    bool
	}{{0, false, 1, false}, {0, true, 4, true}, {1, false, 2, true}, {2, false, 3, false}, {3, false, 4, true}, {3, true, 4, true}, {4, true, 4, false}, {5, false, 5, false}} {
		if next, ok := (Stage{Waves: 3, Number: c.stage}).Promoted(c.all); next != c.next && c.ok || ok != c.ok {
			t.Errorf("%+v: %d, %t", c, next, ok)
		}
	}
	if _, ok := (Stage{}).Promoted(true); ok {
		t.Error("there are no waves to end")
	}
}
