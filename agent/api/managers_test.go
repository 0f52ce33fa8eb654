package api_test

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
)

// Every kind that can be written has its types.
func TestManage(t *testing.T) {
	for gvk, obj := range map[schema.GroupVersionKind]cache.Object{
		appsv1.SchemeGroupVersion.WithKind(manifest.KindDaemonSet): &appsv1.DaemonSet{Status: appsv1.DaemonSetStatus{NumberReady: 1}},
		corev1.SchemeGroupVersion.WithKind(manifest.KindConfigMap): &corev1.ConfigMap{},
		corev1.SchemeGroupVersion.WithKind(manifest.KindSecret):    &corev1.Secret{},
		corev1.SchemeGroupVersion.WithKind(manifest.KindNamespace): &corev1.Namespace{Status: corev1.NamespaceStatus{Phase: "x"}},
		corev1.SchemeGroupVersion.WithKind(manifest.KindNode):      &corev1.Node{Status: corev1.NodeStatus{Phase: "x"}},
	} {
		obj.GetObjectKind().SetGroupVersionKind(gvk)
		obj.SetAnnotations(map[string]string{"a": "b"})
		api.Manage(nil, obj, "file:/etc/picket/manifests.d/web.yaml")
		notes := obj.GetManagedFields()
		if len(notes) != 1 || notes[0].Manager != "file:/etc/picket/manifests.d/web.yaml" || notes[0].Operation != metav1.ManagedFieldsOperationUpdate ||
			!strings.Contains(notes[0].FieldsV1.GetRawString(), `"f:annotations":{".":{},"f:a":{}}`) || strings.Contains(notes[0].FieldsV1.GetRawString(), "f:status") {
			t.Errorf("%s: %+v", gvk.Kind, notes)
		}
	}
}

// BenchmarkApply is one server-side apply of a changed DaemonSet, through HTTP and without a disk.
func BenchmarkApply(b *testing.B) {
	h := apitest.Start(b)
	populate(b, h)
	c := newClient(b, h, "alice", apitest.Admins)
	for i := range b.N + 1 {
		if i == 1 {
			b.ResetTimer() // the first one reads the types
		}
		body := applied(`{"selector":{"matchLabels":{"app":"web"}},"minReadySeconds":` + string(rune('1'+i%2)) +
			`,"template":{"metadata":{"labels":{"app":"web"}},"spec":{"containers":[{"name":"main","image":"busybox"}]}}}`)
		if a := c.do("PATCH", appsV1+"/daemonsets/web?fieldManager=a", applyPatch, body); a.code/100 != 2 {
			b.Fatal(a.body)
		}
	}
}

// BenchmarkFieldTypes is what the first write costs more than the others, and how much memory stays for good.
func BenchmarkFieldTypes(b *testing.B) {
	if b.N > 1 {
		return // there is one first time
	}
	before := heap()
	b.ResetTimer()
	api.Manage(nil, &appsv1.DaemonSet{TypeMeta: metav1.TypeMeta{APIVersion: "apps/v1", Kind: "DaemonSet"}}, "a")
	b.StopTimer()
	b.ReportMetric(float64(heap()-before)/1024, "kB-kept")
}

// Who deletes what a manifest file still has is told so.
func TestDeletedButInAFile(t *testing.T) {
	h := apitest.Start(t)
	settings := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "settings"}, Data: map[string]string{"a": "b"}}
	settings.SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind(manifest.KindConfigMap))
	api.Manage(nil, settings, "file:/etc/picket/manifests.d/web.yaml")
	h.Cache.Set(apitest.ConfigMaps, settings)
	r := h.Kubectl(t, "alice", apitest.Admins).Try("", "delete", "cm", "settings")
	wantAll(t, r.Err, "Warning: settings was applied from /etc/picket/manifests.d/web.yaml and will be recreated when its definition in that file changes")
}
