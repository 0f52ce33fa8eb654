package store

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// rewrite stores an object with another text in its body, as another release of picketd would have written it.
func rewrite(h *agenttest.Host, key string, change func(body string) string) {
	h.T.Helper()
	err := h.Do(func() error {
		o, _ := h.Loop.Store.Get(key)
		body := change(string(o.Body))
		if body == string(o.Body) {
			h.T.Fatal("nothing was changed in " + body)
		}
		return h.Loop.Commit([]cluster.Write{{Key: key, Body: []byte(body), Hash: o.Version.Hash, Content: o.Content, Author: o.Author}})
	})
	if err != nil {
		h.T.Fatal(err)
	}
}

// What an agent wrote that had one default less is the same template: no write makes another revision of it, whoever is asked.
func TestMoreDefaultsRestartNothing(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		fewer := func(body string) string { return strings.ReplaceAll(body, `"schedulerName":"default-scheduler",`, "") }
		rewrite(h, "DaemonSet/default/web", fewer)
		before, generation := h.Running(), h.DaemonSet("web").Generation
		if len(before) != 1 || h.DaemonSet("web").Spec.Template.Spec.SchedulerName == "" {
			t.Fatalf("%d containers run, the template is %+v", len(before), h.DaemonSet("web").Spec.Template.Spec)
		}
		if err := h.Label("team", "a"); err != nil {
			t.Fatal(err)
		}
		o, _ := h.Loop.Store.Get("DaemonSet/default/web")
		if text := string(o.Body); text != fewer(text) {
			t.Errorf("an agent with one default less finds another template than the revision's: %s", text)
		}
		if now := h.Running(); len(now) != 1 || now[0].ID != before[0].ID || h.DaemonSet("web").Generation != generation {
			t.Errorf("%+v runs instead of %+v, the generation went from %d to %d", now, before, generation, h.DaemonSet("web").Generation)
		}
		_, b, err := objects.Read(o)
		if err != nil || len(b.Revisions) != 1 || daemonset.RevisionHash(b.Revisions[0]) != h.OnlyPod().Labels["controller-revision-hash"] {
			t.Errorf("%v, revisions %+v", err, b.Revisions)
		}
	})
}

// An object with fields of a newer release is not written by an agent that would drop them. It is shown, and can be deleted.
func TestFieldsOfANewerRelease(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0].Host
		h.Apply(agenttest.WebOf("busybox:1", ""))
		rewrite(h, agenttest.WebKey, func(body string) string {
			return strings.Replace(body, `"spec":{"containers"`, `"spec":{"future":{"x":1},"containers"`, 1)
		})
		o, _ := h.Loop.Store.Get(agenttest.WebKey)
		refused := func(err error) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), "spec.template.spec.future") || !strings.Contains(err.Error(), "Install ") {
				t.Errorf("the error is %v", err)
			}
			if now, _ := h.Loop.Store.Get(agenttest.WebKey); now.Version != o.Version {
				t.Error("the object was written")
			}
		}
		refused(h.Label("team", "a"))
		file := manifest.FileChange{Path: "/m/web.yaml", File: manifest.File{Objects: h.Objects(agenttest.WebOf("busybox:2", ""))}}
		refused(filesync.NewConsumer(h.Loop.FileSync).Apply(t.Context(), file))

		f.Within(10*time.Second, "the other host says what it is", func() bool {
			return agenttest.InLoop(h, func() uint { return h.Loop.Hosts.Nodes["host-02"].Report.Level }) > 0
		})
		newer := func() *api.Newer {
			n, err := (&agent.Backend{Loop: h.Loop}).NewerHosts(t.Context(), objects.ResourceDaemonSets, "default", "web")
			if err != nil || n == nil {
				t.Fatalf("%v, %v", n, err)
			}
			return n
		}
		if hosts := newer().Hosts; len(hosts) > 0 {
			t.Errorf("%v with the same release are to know more", hosts)
		}
		if err := h.Do(func() error { h.Loop.Hosts.Nodes["host-02"].Report.Info.KubeletVersion = "v9"; return nil }); err != nil {
			t.Fatal(err)
		}
		if hosts := newer().Hosts; len(hosts) != 1 || hosts[0] != "host-02" {
			t.Errorf("%v are to know more", hosts)
		}
		if err := h.Delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
			t.Error(err)
		}
	})
}
