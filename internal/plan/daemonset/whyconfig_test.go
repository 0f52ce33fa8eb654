package daemonset

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/spec/revisionmeta"
)

func TestAnEventNamesOnlyContentsThatAreNotStored(t *testing.T) {
	ds := makeDS()
	ds.Spec.Template.Spec.Containers = []corev1.Container{{Name: "main", EnvFrom: []corev1.EnvFromSource{
		{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "conf"}}},
		{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "login"}}},
	}}}
	for stored, want := range map[string]string{
		"conf=01,secret:login=02": "", "conf=01": "current contents of Secret login before", "": "ConfigMap conf and Secret login",
	} {
		var p planner
		p.view.DaemonSet, p.view.History = ds, NextHistory(nil, ds, nil)
		metav1.SetMetaDataAnnotation(&p.view.History[0].ObjectMeta, revisionmeta.AnnotationContents, stored)
		got := p.describeUnversioned(RevisionHash(p.view.History[0]))
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("with the contents %q: got %q, want %q", stored, got, want)
		}
	}
}
