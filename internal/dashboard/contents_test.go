//go:build realhost

package dashboard_test

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

func TestAChangeOfAConfigMapIsADiffOfItsContents(t *testing.T) {
	s := simulate(t, 3, 1, []string{"web"}, func(o *api.Options) {
		o.Changes = func(_ *appsv1.DaemonSet, from, to *appsv1.ControllerRevision) []revisionmeta.Difference {
			lines := []string{"-port " + revisionmeta.ContentsOf(from)["ship"], "+port " + revisionmeta.ContentsOf(to)["ship"]}
			return []revisionmeta.Difference{{ConfigMap: "ship", Key: "conf", Lines: lines}}
		}
	})
	set := s.sets["web"]
	revisionmeta.SetFingerprint(&set.object.Spec.Template, "0123456789")
	set.history = daemonset.NextHistory(set.history, set.object, nil)
	for i, contents := range []string{"ship=80", "ship=81"} {
		set.history[i].Annotations = map[string]string{revisionmeta.AnnotationContents: contents}
		s.Cache.Set(apitest.ControllerRevisions, set.history[i].DeepCopy())
	}
	s.tell("web")

	b := open(t, s.Config(t, "bob", "picket:operators"))
	b.look("#/daemonset/default/web")
	changes := func(in, want string) {
		t.Helper()
		b.until(`[...document.querySelectorAll(` + quote(in+" :is(del, ins)") + `)].map((e) => e.innerText.trim()).join() === ` + quote(want))
	}
	b.reads("ConfigMap ship, key conf")
	changes(".revisions", "- port 80,+ port 81")
	b.press("Undo")
	changes("dialog", "- port 81,+ port 80")
}
