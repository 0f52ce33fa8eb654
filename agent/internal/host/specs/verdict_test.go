package specs

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

func TestFailingPods(t *testing.T) {
	helm := map[string]string{"meta.helm.sh/release-name": "web"}
	for _, c := range []struct {
		name        string
		annotations map[string]string
		change      func(*daemonset.Status)
		want        int32
	}{
		{"available", helm, func(s *daemonset.Status) { s.Available = true }, 0},
		{"starting", nil, func(*daemonset.Status) {}, 0},
		{"starting, which Helm 3 would accept", helm, func(*daemonset.Status) {}, 1},
		{"stuck", nil, func(s *daemonset.Status) { s.Stuck = true }, 1},
		{"stuck with the old pod", nil, func(s *daemonset.Status) { s.Stuck, s.Updated = true, false }, 0},
		{"unreachable after its turn", helm, func(s *daemonset.Status) { s.Silent = "unreachable" }, 0},
		{"unreachable in its turn", helm, func(s *daemonset.Status) { s.Silent, s.Updating = "unreachable", true }, 1},
	} {
		d := &Entry{Object: &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Annotations: c.annotations}}}
		s := daemonset.Status{Placed: true, HasPod: true, Updated: true}
		c.change(&s)
		if got := d.DoubtsOf([]daemonset.Status{s}).Failing; got != c.want {
			t.Errorf("%s: %d pods are failing, want %d", c.name, got, c.want)
		}
	}
}

func TestStatusLooksCompleteOnlyIfTheChangeRuns(t *testing.T) {
	const generation = 5
	failed := map[string]string{revisionmeta.AnnotationFailed: "bad", daemonset.AnnotationRolledBack: "bad"}
	for _, c := range []struct {
		name             string
		annotations      map[string]string
		doubts           Doubts
		desired, updated int32
		wantUpdated      int32
		wantObserved     int64
	}{
		{"complete", nil, Doubts{}, 3, 3, 3, generation},
		{"a pod fails", nil, Doubts{Failing: 1}, 3, 3, 2, generation},
		{"a pod fails in an incomplete update", nil, Doubts{Failing: 1}, 3, 1, 1, generation},
		{"a host lacks a Secret", nil, Doubts{ConfigUnobserved: true}, 3, 3, 3, generation - 1},
		{"rolled back", failed, Doubts{}, 3, 3, 0, generation},
		{"rolled back, and no host is selected", failed, Doubts{}, 0, 0, 0, generation - 1},
	} {
		shown := &appsv1.DaemonSet{
			ObjectMeta: metav1.ObjectMeta{Generation: generation, Annotations: c.annotations},
			Status:     appsv1.DaemonSetStatus{ObservedGeneration: generation, DesiredNumberScheduled: c.desired, UpdatedNumberScheduled: c.updated},
		}
		(&Entry{Object: shown.DeepCopy(), Doubts: c.doubts}).addVerdict(shown)
		if s := shown.Status; s.UpdatedNumberScheduled != c.wantUpdated || s.ObservedGeneration != c.wantObserved {
			t.Errorf("%s: %d pods are updated at generation %d, want %d at %d", c.name, s.UpdatedNumberScheduled, s.ObservedGeneration, c.wantUpdated, c.wantObserved)
		}
	}
}
