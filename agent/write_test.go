package agent

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

// rewrite stores an object with another text in its body, as another release of picketd would have written it.
func (h *testHost) rewrite(key string, change func(body string) string) {
	h.t.Helper()
	err := h.do(func() error {
		o, _ := h.loop.Store.Get(key)
		body := change(string(o.Body))
		if body == string(o.Body) {
			h.t.Fatal("nothing was changed in " + body)
		}
		return h.loop.Commit([]cluster.Write{{Key: key, Body: []byte(body), Hash: o.Version.Hash, Content: o.Content, Author: o.Author}})
	})
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *testHost) label(name, value string) error {
	ds := h.daemonSet("web").DeepCopy()
	metav1.SetMetaDataLabel(&ds.ObjectMeta, name, value)
	_, err := h.write(api.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds})
	return err
}

// What an agent wrote that had one default less is the same template: no write makes another revision of it, whoever is asked.
func TestMoreDefaultsRestartNothing(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(webOf("busybox:1", ""))
		fewer := func(body string) string { return strings.ReplaceAll(body, `"schedulerName":"default-scheduler",`, "") }
		h.rewrite("DaemonSet/default/web", fewer)
		before, generation := h.running(), h.daemonSet("web").Generation
		if len(before) != 1 || h.daemonSet("web").Spec.Template.Spec.SchedulerName == "" {
			t.Fatalf("%d containers run, the template is %+v", len(before), h.daemonSet("web").Spec.Template.Spec)
		}
		if err := h.label("team", "a"); err != nil {
			t.Fatal(err)
		}
		o, _ := h.loop.Store.Get("DaemonSet/default/web")
		if text := string(o.Body); text != fewer(text) {
			t.Errorf("an agent with one default less finds another template than the revision's: %s", text)
		}
		if now := h.running(); len(now) != 1 || now[0].ID != before[0].ID || h.daemonSet("web").Generation != generation {
			t.Errorf("%+v runs instead of %+v, the generation went from %d to %d", now, before, generation, h.daemonSet("web").Generation)
		}
		_, b, err := objects.Read(o)
		if err != nil || len(b.Revisions) != 1 || daemonset.RevisionHash(b.Revisions[0]) != h.onlyPod().Labels["controller-revision-hash"] {
			t.Errorf("%v, revisions %+v", err, b.Revisions)
		}
	})
}

// An object with fields of a newer release is not written by an agent that would drop them. It is shown, and can be deleted.
func TestFieldsOfANewerRelease(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		h := f.hosts[0].testHost
		h.apply(webOf("busybox:1", ""))
		h.rewrite(webKey, func(body string) string {
			return strings.Replace(body, `"spec":{"containers"`, `"spec":{"future":{"x":1},"containers"`, 1)
		})
		o, _ := h.loop.Store.Get(webKey)
		refused := func(err error) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), "spec.template.spec.future") || !strings.Contains(err.Error(), "Install ") {
				t.Errorf("the error is %v", err)
			}
			if now, _ := h.loop.Store.Get(webKey); now.Version != o.Version {
				t.Error("the object was written")
			}
		}
		refused(h.label("team", "a"))
		file := manifest.FileChange{Path: "/m/web.yaml", File: manifest.File{Objects: h.objects(webOf("busybox:2", ""))}}
		refused(filesync.NewConsumer(h.loop.fileSync).Apply(t.Context(), file))

		f.within(10*time.Second, "the other host says what it is", func() bool {
			return inLoop(h, func() uint { return h.loop.hosts.Nodes["host-02"].Report.Level }) > 0
		})
		newer := func() *api.Newer {
			n, err := (&backend{loop: h.loop}).newerHosts(t.Context(), objects.ResourceDaemonSets, "default", "web")
			if err != nil || n == nil {
				t.Fatalf("%v, %v", n, err)
			}
			return n
		}
		if hosts := newer().Hosts; len(hosts) > 0 {
			t.Errorf("%v with the same release are to know more", hosts)
		}
		if err := h.do(func() error { h.loop.hosts.Nodes["host-02"].Report.Info.KubeletVersion = "v9"; return nil }); err != nil {
			t.Fatal(err)
		}
		if hosts := newer().Hosts; len(hosts) != 1 || hosts[0] != "host-02" {
			t.Errorf("%v are to know more", hosts)
		}
		if err := h.delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Error(err)
		}
	})
}
