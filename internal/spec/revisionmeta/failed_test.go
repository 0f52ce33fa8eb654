package revisionmeta_test

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/spec/revisionmeta"
)

func TestUndoTarget(t *testing.T) {
	for outcomes, want := range map[string]int64{
		"-": 0, "- -": 1, "Failed Available": 0, "Available Failed -": 1, "Available - -": 1, "Available Available -": 2, "- rolled-back -": 1,
	} {
		ds := &appsv1.DaemonSet{}
		ds.Annotations = map[string]string{revisionmeta.AnnotationFailed: "rolled-back"}
		var history []*appsv1.ControllerRevision
		for i, outcome := range strings.Fields(outcomes) {
			r := &appsv1.ControllerRevision{Revision: int64(i + 1)}
			r.Annotations, r.Labels = map[string]string{revisionmeta.AnnotationOutcome: outcome}, map[string]string{appsv1.ControllerRevisionHashLabelKey: outcome}
			history = append(history, r)
		}
		if got := revisionmeta.UndoTarget(ds, history); (got == nil) != (want == 0) || got != nil && got.Revision != want {
			t.Errorf("%s: got %v, want revision %d", outcomes, got, want)
		}
	}
}
