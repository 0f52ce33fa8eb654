package daemonset

import (
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// The images of the current revision are listed even if nobody runs them, those of an earlier one as long as somebody does.
func TestImagesOfTheFleet(t *testing.T) {
	ds := makeDS()
	ds.Spec.Template.Spec = corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Image: "app:1"}}}
	history := NextHistory(nil, ds, nil)
	ds.Spec.Template.Spec.Containers[0].Image = "app:2"
	history = NextHistory(history, ds, nil)
	ds.Spec.Template.Spec.Containers[0].Image = "app:3"
	history = NextHistory(history, ds, nil)
	hash := func(i int) string { return RevisionHash(history[i]) }
	list := MergeImages(ImagesOf(ds, history, map[string]map[string]string{hash(1): {"app:2": "sha256:2"}}, []Status{
		{Node: "a", HasPod: true, Revision: hash(1), Phase: corev1.PodRunning},
		{Node: "b", HasPod: true, Revision: hash(2), Phase: corev1.PodPending, Code: CodeImagePullBackOff},
		{Node: "c"},
	}))
	of := []string{ds.Namespace + "/" + ds.Name}
	if want := []whyinfo.FleetImage{
		{Reference: "app:2", Digest: "sha256:2", DaemonSets: of, Running: []string{"a"}}, {Reference: "app:3", DaemonSets: of, Lacking: []string{"b"}},
	}; !reflect.DeepEqual(list, want) {
		t.Errorf("%+v", list)
	}
	other := whyinfo.FleetImage{Reference: "app:3", DaemonSets: []string{"default/other"}, Running: []string{"b", "a"}}
	if list = MergeImages(append(list, other)); len(list) != 2 || len(list[1].DaemonSets) != 2 || !reflect.DeepEqual(list[1].Running, []string{"a", "b"}) {
		t.Errorf("%+v", list)
	}
}

// Hosts that have an image ready stand with it, unless they run it. What no DaemonSet names has a line of its own.
func TestPreparedImages(t *testing.T) {
	on := func(ref, digest string, hosts ...string) whyinfo.FleetImage {
		return whyinfo.FleetImage{Reference: ref, Digest: digest, DaemonSets: []string{}, Prepared: hosts}
	}
	list := []whyinfo.FleetImage{
		{Reference: "app:1", Digest: "sha256:1", DaemonSets: []string{"default/web"}, Running: []string{"a"}},
		{Reference: "old", DaemonSets: []string{"default/web"}},
	}
	got := AddPrepared(list, []whyinfo.FleetImage{
		on("app", "sha256:1", "a"), on("app:1", "sha256:1", "c"), on("app:1", "sha256:1", "b"), on("old:latest", "sha256:0", "a"), on("next:2", "sha256:2", "b"), on("next:2", "sha256:2", "a"),
	})
	list[0].Prepared, list[1].Prepared = []string{"b", "c"}, []string{"a"}
	if want := []whyinfo.FleetImage{list[0], on("next:2", "sha256:2", "a", "b"), list[1]}; !reflect.DeepEqual(got, want) {
		t.Errorf("%+v", got)
	}
}
