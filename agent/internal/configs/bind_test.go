package configs

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/spec/revisionmeta"
)

func TestWhichContentsARevisionGets(t *testing.T) {
	for _, c := range []struct {
		what           string
		live, skipped  string
		undo, optional bool
		want           string
	}{
		{what: "the ConfigMap has changed", live: "web=new", want: "web=new"},
		{what: "an undo", live: "web=new", undo: true, want: "web=old"},
		{what: "a write after an undo", live: "web=new", skipped: "web=new", want: "web=old"},
		{what: "a correction after an undo", live: "web=fixed", skipped: "web=new", want: "web=fixed"},
		{what: "a required ConfigMap is deleted", live: "web=", want: "web=old"},
		{what: "an optional ConfigMap is deleted", live: "web=", optional: true, want: "web="},
	} {
		ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Annotations: map[string]string{revisionmeta.AnnotationSkipped: c.skipped}}}
		source := &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "web"}, Optional: &c.optional}
		ds.Spec.Template.Spec.Containers = []corev1.Container{{EnvFrom: []corev1.EnvFromSource{{ConfigMapRef: source}}}}
		stored := &appsv1.ControllerRevision{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{revisionmeta.AnnotationContents: "web=old"}}}
		b := Binding{DaemonSet: ds, History: []*appsv1.ControllerRevision{stored}, templates: []*corev1.PodTemplateSpec{&ds.Spec.Template}}
		if got := b.chooseContents(revisionmeta.ParseContents(c.live), c.undo).String(); got != c.want {
			t.Errorf("%s: got %q, want %q", c.what, got, c.want)
		}
	}
}
