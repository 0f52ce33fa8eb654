package store

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
)

// metadata.generation counts changes of the spec, as in Kubernetes: a label, or whose a field is, makes no new one and no rollout.
func TestGenerationIsTheSpecs(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.After(time.Minute)
		pod, first := h.OnlyPod().UID, h.DaemonSet("web").Generation
		change := func(f func(*appsv1.DaemonSet)) (generation int64) {
			t.Helper()
			ds := h.DaemonSet("web").DeepCopy()
			f(ds)
			if _, err := h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds}); err != nil {
				t.Fatal(err)
			}
			h.After(time.Minute)
			if ds = h.DaemonSet("web"); ds.Status.ObservedGeneration != ds.Generation {
				t.Errorf("generation %d, %d is observed", ds.Generation, ds.Status.ObservedGeneration)
			}
			return ds.Generation
		}
		note := metav1.ManagedFieldsEntry{Manager: "a", Operation: metav1.ManagedFieldsOperationApply, APIVersion: "apps/v1", FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1("{}")}
		for what, f := range map[string]func(*appsv1.DaemonSet){
			"a label":   func(ds *appsv1.DaemonSet) { ds.Labels = map[string]string{"a": "b"} },
			"a manager": func(ds *appsv1.DaemonSet) { ds.ManagedFields = []metav1.ManagedFieldsEntry{note} },
		} {
			if now := change(f); now != first {
				t.Errorf("%s makes generation %d of %d", what, now, first)
			}
		}
		if ds := h.DaemonSet("web"); len(ds.ManagedFields) != 1 || ds.Labels["a"] != "b" || h.OnlyPod().UID != pod {
			t.Errorf("%+v", ds.ObjectMeta)
		}
		h.Stop()
		h.Boot()
		if now := h.DaemonSet("web").Generation; now != first {
			t.Errorf("generation %d is %d after a restart", first, now)
		}
		if now := change(func(ds *appsv1.DaemonSet) { ds.Spec.Template.Spec.Containers[0].Image = "busybox:2" }); now <= first || h.OnlyPod().UID == pod {
			t.Errorf("generation %d is %d after a change of the template", first, now)
		}
	})
}

// A manifest file is the manager of what it changes, by its name, and takes it from whom it was.
func TestFilesAreManagers(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		const path = "/etc/picket/manifests.d/web.yaml"
		file := func(image string) {
			t.Helper()
			h.File(path, agenttest.WebOf(image, ""))
		}
		ownersOfImage := func() (names []string) {
			for _, m := range h.DaemonSet("web").ManagedFields {
				if strings.Contains(m.FieldsV1.GetRawString(), `"f:image":`) {
					names = append(names, m.Manager)
				}
			}
			return names
		}
		file("busybox:1")
		if got := ownersOfImage(); !slices.Equal(got, []string{"file:" + path}) {
			t.Fatalf("the image belongs to %v", got)
		}
		before := h.DaemonSet("web")
		ds := before.DeepCopy()
		ds.Spec.Template.Spec.Containers[0].Image = "busybox:2"
		api.Manage(before, ds, "kubectl-set")
		if _, err := h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds}); err != nil {
			t.Fatal(err)
		}
		if got := ownersOfImage(); !slices.Equal(got, []string{"kubectl-set"}) {
			t.Fatalf("the image belongs to %v", got)
		}
		file("busybox:3")
		if got := ownersOfImage(); !slices.Equal(got, []string{"file:" + path}) {
			t.Fatalf("the image belongs to %v", got)
		}
	})
}

// What clients apply to a Node stays theirs.
func TestManagersOfANode(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		note := metav1.ManagedFieldsEntry{Manager: "a", Operation: metav1.ManagedFieldsOperationApply, APIVersion: "v1", FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1("{}")}
		if err := h.ChangeNode(func(n *corev1.Node) { n.ManagedFields = []metav1.ManagedFieldsEntry{note} }); err != nil {
			t.Fatal(err)
		}
		if got := h.Node().ManagedFields; len(got) != 1 || got[0].Manager != "a" {
			t.Errorf("%+v", got)
		}
	})
}
