package tags

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/runtime"
)

func TestLookUp(t *testing.T) {
	const own, debug, byDigest, pinned, imported, none = "app:1", "tools:1", "app@sha256:3", "sha256:1", "sha256:2", "none"
	type result struct {
		digest   string
		known    bool
		imported string
	}
	for _, c := range []struct {
		name, owner string
		ref, stored string
		want        result
	}{
		{"pinned tag", "DaemonSet", own, pinned, result{pinned, true, ""}},
		{"before the lookup", "DaemonSet", own, none, result{"", false, ""}},
		{"during the lookup", "DaemonSet", own, objects.DigestPending, result{"", false, ""}},
		{"failed lookup", "DaemonSet", own, objects.DigestUnknown, result{"", true, ""}},
		{"digest", "DaemonSet", byDigest, none, result{"", true, ""}},
		{"debug container", "DaemonSet", debug, pinned, result{"", true, imported}},
		{"pinned tag", "Job", own, pinned, result{pinned, true, imported}},
		{"before the lookup", "Job", own, none, result{"", false, imported}},
		{"failed lookup", "Job", own, objects.DigestUnknown, result{"", true, imported}},
		{"debug container", "Job", debug, pinned, result{"", true, imported}},
		{"bare pod", "", own, none, result{"", true, imported}},
	} {
		p := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Labels: map[string]string{appsv1.ControllerRevisionHashLabelKey: "revision"}},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Image: own}, {Image: byDigest}}},
		}
		if c.owner != "" {
			p.OwnerReferences = []metav1.OwnerReference{{Kind: c.owner, Name: "web", UID: "uid", Controller: new(true)}}
		}
		cache := newDigestCache(&Manager{Env: &core.Env{Fleet: &fleet.Connection{}}})
		cache.Set(objects.Imports, objects.Images{}.WithImport(runtime.NormalImage(c.ref), imported, "door"))
		if c.stored != none {
			cache.Set(pods.Owner(p), objects.Images{}.With(revisionOf(p), map[string]string{own: c.stored}))
		}
		digest, known, changed := cache.lookUp(p, c.ref)
		if got := (result{digest, known, cache.Imported(p, c.ref)}); got != c.want {
			t.Errorf("%s %s: got %+v, want %+v", c.owner, c.name, got, c.want)
		}
		if !known && changed == nil {
			t.Errorf("%s %s: the pod has no channel to wait on", c.owner, c.name)
		}
	}
}
