package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"filippo.io/age/armor"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/testkit/longtest"
)

func (h *testHost) backend() *backend { return &backend{loop: h.loop} }

func (h *testHost) backup() backup.File {
	h.t.Helper()
	file, err := h.backend().Backup(context.Background())
	if err != nil {
		h.t.Fatal(err)
	}
	b, err := json.MarshalIndent(file, "", "  ") // as picket backup writes it
	if err == nil {
		file = backup.File{}
		err = json.Unmarshal(b, &file)
	}
	if err != nil {
		h.t.Fatal(err)
	}
	return file
}

// restore returns how often there was each outcome, and what was refused or kept.
func (h *testHost) restore(list []backup.Object, o backup.Options) (outcomes map[backup.Outcome]int, told string) {
	h.t.Helper()
	o.Author = "restorer"
	results, err := h.backend().Restore(context.Background(), list, o)
	if err != nil {
		h.t.Fatal(err)
	}
	h.quiet()
	outcomes = map[backup.Outcome]int{}
	for _, r := range results {
		outcomes[r.Outcome]++
		if r.Outcome == backup.Refused || r.Outcome == backup.Kept {
			told += fmt.Sprintln(r.Object, r.Outcome, r.Message)
		}
	}
	return outcomes, told
}

// shown is all that users see of the fleet, but for what hosts report and resourceVersions.
func (h *testHost) shown() map[string]string {
	h.t.Helper()
	all := map[string]string{}
	for _, o := range core.ListCached[api.Object](h.loop.Env, objects.ResourceRevisions) {
		all["revision "+o.GetNamespace()+"/"+o.GetName()] = h.text(o)
	}
	for kind, resource := range manifest.Resources() {
		for _, o := range core.ListCached[api.Object](h.loop.Env, resource) {
			all[kind+" "+o.GetNamespace()+"/"+o.GetName()] = h.text(o)
		}
	}
	return all
}

func (h *testHost) text(o api.Object) string {
	h.t.Helper()
	o = o.DeepCopyObject().(api.Object)
	o.SetResourceVersion("")
	switch o := o.(type) {
	case *appsv1.DaemonSet:
		o.Status = appsv1.DaemonSetStatus{}
	case *corev1.Node:
		o.Status, o.CreationTimestamp.Time = corev1.NodeStatus{}, time.Time{}
	case *corev1.Namespace:
		if o.Name == "default" || strings.HasPrefix(o.Name, "kube-") {
			o.CreationTimestamp.Time = time.Time{} // the host's own
		}
	}
	b, err := json.Marshal(o)
	if err != nil {
		h.t.Fatal(err)
	}
	return string(b)
}

func sameObjects(t *testing.T, got, want map[string]string) {
	t.Helper()
	for key, text := range want {
		if got[key] != text {
			t.Errorf("%s is\n%s\nand was\n%s", key, got[key], text)
		}
	}
	for key := range got {
		if want[key] == "" {
			t.Errorf("%s was not there", key)
		}
	}
}

// wipe removes all that a host has stored but for its certificates.
func (h *fleetHost) wipe() {
	h.t.Helper()
	entries, err := os.ReadDir(h.dir)
	if err != nil {
		h.t.Fatal(err)
	}
	for _, e := range entries {
		if path := filepath.Join(h.dir, e.Name()); path != h.cfg.API.PKI {
			if err := os.RemoveAll(path); err != nil {
				h.t.Fatal(err)
			}
		}
	}
}

const backedUp = `{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {team: a}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: shop, annotations: {note: "<b>"}}, data: {a: "1"}, binaryData: {b: AAE=}}
---
{apiVersion: v1, kind: Secret, metadata: {name: key}, data: {key: c2VjcmV0}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: web}}
---
`

// webRestarting restarts its pods when its Secret changes.
func webRestarting(image string) string {
	text := strings.Replace(webOf(image, ""), "metadata: {name: web}", "metadata: {name: web, annotations: {picket.io/restart-on-config: \"true\"}}", 1)
	return strings.Replace(text, "{name: web, image", "{name: web, envFrom: [{secretRef: {name: key}}], image", 1)
}

// All hosts lose their disks, and everything comes back through any of them. The pods run on.
func TestAllStateIsLostAndRestored(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		one, down := f.hosts[0], f.hosts[2]
		one.apply(backedUp + webRestarting("busybox:1"))
		f.within(time.Minute, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
		one.apply(webRestarting("busybox:2"))
		one.apply("{apiVersion: v1, kind: Secret, metadata: {name: key}, data: {key: bmV3}}")
		for _, h := range f.hosts {
			if err := one.changeNodeOf(h.cfg.Node.Name, func(n *corev1.Node) {
				n.Labels["rack"], n.Annotations = h.cfg.Node.Name, map[string]string{"note": "x"}
				n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: "a", Value: "b", Effect: corev1.TaintEffectPreferNoSchedule})
				n.Spec.Unschedulable = h == down
			}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * time.Minute)
		down.kill()
		time.Sleep(time.Minute)
		before, file := one.shown(), f.hosts[1].backup()
		if len(file.Problems) > 0 {
			t.Error(file.Problems)
		}
		var ran []string
		for _, h := range f.hosts {
			for _, c := range h.running() {
				ran = append(ran, c.ID)
			}
			h.kill()
			h.wipe()
		}
		for _, h := range f.hosts {
			h.boot()
		}
		f.within(time.Minute, "all hosts are ready everywhere", f.allReady)
		outcomes, told := f.hosts[1].restore(file.Objects, backup.Options{})
		if outcomes[backup.Restored] != len(file.Objects) {
			t.Errorf("%v: %s", outcomes, told)
		}
		f.within(time.Minute, "web is there", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
		time.Sleep(5 * time.Minute)
		var run []string
		for _, h := range f.hosts {
			sameObjects(t, h.shown(), before)
			for _, c := range h.running() {
				run = append(run, c.ID)
			}
		}
		if !slices.Equal(run, ran) || len(run) != 3 {
			t.Errorf("running are %q, before %q", run, ran)
		}
		if outcomes, told := one.restore(file.Objects, backup.Options{}); outcomes[backup.Unchanged] != len(file.Objects) {
			t.Errorf("the second time: %v: %s", outcomes, told)
		}
	})
}

// A host that was away while the others were wiped has the old state. It undoes nothing that was changed after the restore.
func TestAHostReturnsAfterARestore(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		one, away := f.hosts[0], f.hosts[2]
		for _, value := range []string{"1", "2"} {
			one.apply(settings(value))
		}
		time.Sleep(5 * time.Minute)
		file := one.backup()
		away.kill()
		for _, h := range f.hosts[:2] {
			h.kill()
			h.wipe()
		}
		for _, h := range f.hosts[:2] {
			h.boot()
		}
		if outcomes, told := one.restore(file.Objects, backup.Options{}); outcomes[backup.Restored] != 1 {
			t.Errorf("%v: %s", outcomes, told)
		}
		one.apply(settings("3"))
		away.boot()
		time.Sleep(5 * time.Minute)
		for _, h := range f.hosts {
			if o, ok := h.loop.Cache.Get(objects.ResourceConfigMaps, "default", "settings"); !ok || o.(*corev1.ConfigMap).Data["a"] != "3" {
				t.Errorf("%s has %v", h.cfg.Node.Name, o)
			}
			if told := h.eventsOf("Overwritten"); len(told) > 0 {
				t.Error(told)
			}
		}
	})
}

// What is there stays unless it is to be replaced. What is equal gets the history that it lacks.
func TestRestoreBesideWhatIsThere(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.file("web.yaml", webOf("busybox:1", ""))
		h.file("web.yaml", webOf("busybox:2", ""))
		h.apply(backedUp)
		invalid := &corev1.Service{ // earlier releases did not check Services
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Service"}, ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"},
			Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{}}},
		}
		if _, err := h.write(api.Write{Resource: objects.Resources["Service"], Namespace: "shop", Name: "web", Object: invalid, Create: true}); err != nil {
			t.Fatal(err)
		}
		h.after(time.Minute)
		file, before := h.backup(), h.shown()
		all := len(file.Objects)
		again := func(what string, options backup.Options, want map[backup.Outcome]int, named ...string) {
			t.Helper()
			outcomes, told := h.restore(file.Objects, options)
			if !maps.Equal(outcomes, want) {
				t.Errorf("%s: %v, not %v: %s", what, outcomes, want, told)
			}
			for _, text := range named {
				if !strings.Contains(told, text) {
					t.Errorf("%s: %s is not in %q", what, text, told)
				}
			}
		}
		again("equal", backup.Options{Replace: true}, map[backup.Outcome]int{backup.Unchanged: all})

		h.apply(webOf("busybox:3", ""))
		h.apply("{apiVersion: v1, kind: Secret, metadata: {name: key}, data: {key: bmV3}}")
		if err := h.delete(objects.ResourceConfigMaps, "shop", "settings"); err != nil {
			t.Fatal(err)
		}
		h.after(time.Minute)
		changed := h.shown()
		want := map[backup.Outcome]int{backup.Restored: 1, backup.Kept: 2, backup.Unchanged: all - 3}
		again("a dry run", backup.Options{DryRun: true}, want, "daemonset/default/web", "secret/default/key")
		sameObjects(t, h.shown(), changed)
		again("beside others", backup.Options{}, want, "daemonset/default/web", "secret/default/key")
		if image := h.onlyPod().Spec.Containers[0].Image; image != "busybox:3" {
			t.Errorf("%s runs", image)
		}
		again("in place of others", backup.Options{Replace: true}, map[backup.Outcome]int{backup.Replaced: 2, backup.Unchanged: all - 2})
		h.after(time.Minute)
		if image := h.onlyPod().Spec.Containers[0].Image; image != "busybox:2" {
			t.Errorf("%s runs", image)
		}
		if d := h.daemonSet("web"); d.Generation != 4 || d.Status.ObservedGeneration != 4 || len(core.ListCached[api.Object](h.loop.Env, objects.ResourceRevisions)) != 3 {
			t.Errorf("generation %d, %d observed, revisions %v", d.Generation, d.Status.ObservedGeneration, core.ListCached[api.Object](h.loop.Env, objects.ResourceRevisions))
		}

		// The host begins anew and reads its manifest file first.
		ran := h.running()[0].ID
		h.stop()
		if err := os.Remove(filepath.Join(h.dir, "state.db")); err != nil {
			t.Fatal(err)
		}
		h.boot()
		h.file("web.yaml", webOf("busybox:2", ""))
		again("after the files", backup.Options{}, map[backup.Outcome]int{backup.HistoryRestored: 1, backup.Restored: all - 1})
		again("after the files, again", backup.Options{}, map[backup.Outcome]int{backup.Unchanged: all})
		revisions, first := core.ListCached[*appsv1.ControllerRevision](h.loop.Env, objects.ResourceRevisions), ""
		for _, r := range revisions {
			if r.Revision == 1 {
				first = "revision default/" + r.Name
			}
		}
		if now := h.shown(); len(revisions) != 2 || now[first] == "" || now[first] != before[first] {
			t.Errorf("of %d revisions the first is\n%s\nand was\n%s", len(revisions), now[first], before[first])
		}
		h.file("late.yaml", webOf("busybox:1", ""))
		h.after(time.Minute)
		if now := h.running(); len(now) != 1 || now[0].ID != ran || h.daemonSet("web").Spec.Template.Spec.Containers[0].Image != "busybox:2" {
			t.Errorf("running are %v, before %s", now, ran)
		}
	})
}

// Objects of a newer release come back whole, or are refused by name. So is everything that is no object.
func TestRestoreOfWhatIsNotKnown(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.apply(settings("1") + "---\n" + webOf("busybox:1", ""))
		file := h.backup()
		for i, o := range file.Objects {
			file.Objects[i].Body = bytes.Replace(o.Body, []byte(`"metadata": {`), []byte(`"mesh": {"a": 1}, "metadata": {`), 1)
		}
		if outcomes, told := h.restore(file.Objects, backup.Options{Replace: true}); outcomes[backup.Refused] != 2 || !strings.Contains(told, "daemonset/default/web refused") || !strings.Contains(told, "mesh") {
			t.Errorf("%v: %s", outcomes, told)
		}
		for _, resource := range []schema.GroupResource{objects.ResourceDaemonSets, objects.ResourceConfigMaps} {
			for _, o := range core.ListCached[api.Object](h.loop.Env, resource) {
				if err := h.delete(resource, o.GetNamespace(), o.GetName()); err != nil {
					t.Fatal(err)
				}
			}
		}
		if outcomes, told := h.restore(file.Objects, backup.Options{}); outcomes[backup.Restored] != 2 {
			t.Errorf("%v: %s", outcomes, told)
		}
		for _, o := range h.backup().Objects {
			if !bytes.Contains(o.Body, []byte(`"mesh"`)) {
				t.Errorf("%s lacks a field", o.Key)
			}
		}

		good := file.Objects[0]
		for want, change := range map[string]func(*backup.Object){
			"does not support this kind":  func(o *backup.Object) { o.Key = "Mesh/default/x" },
			"contains a different object": func(o *backup.Object) { o.Key = "ConfigMap/default/other" },
			"cannot read":                 func(o *backup.Object) { o.Body = json.RawMessage(`[]`) },
			"content field is invalid":    func(o *backup.Object) { o.Hash = nil },
			"the generation, birth, hash": func(o *backup.Object) { o.Generation = 1 << 63 },
			"Invalid value":               func(o *backup.Object) { o.Body = bytes.Replace(o.Body, []byte(`"a": "1"`), []byte(`"/": "1"`), 1) },
		} {
			bad := good
			change(&bad)
			if outcomes, told := h.restore([]backup.Object{bad, good}, backup.Options{}); outcomes[backup.Refused] != 1 || outcomes[backup.Unchanged] != 1 || !strings.Contains(told, want) {
				t.Errorf("%s: %v: %s", want, outcomes, told)
			}
		}
	})
}

// A backup of any release comes back in every later one. The files may not change, only get company.
func TestStoredBackups(t *testing.T) {
	for format := 1; format <= backup.Format; format++ {
		withHost(t, func(t *testing.T, h *testHost) {
			path := fmt.Sprintf("testdata/backup-%d", format)
			text, err := os.ReadFile(path + ".json")
			if err != nil {
				t.Fatal(err)
			}
			var file backup.File
			if err := json.Unmarshal(text, &file); err != nil {
				t.Fatal(err)
			}
			all := append(file.Objects, decryptedWith(t, path+".key", file.Secrets)...)
			slices.SortFunc(all, func(a, b backup.Object) int { return strings.Compare(a.Key, b.Key) })
			if outcomes, told := h.restore(all, backup.Options{}); outcomes[backup.Restored] != len(all) || len(all) != 7 {
				t.Errorf("%v: %s", outcomes, told)
			}
			now := h.backup().Objects
			for i := range all {
				if i >= len(now) || !registry.SameJSON(now[i].Body, all[i].Body) {
					t.Fatalf("%s is not what it was", all[i].Key)
				}
				now[i].Body, all[i].Body = nil, nil
			}
			if !reflect.DeepEqual(now, all) {
				t.Errorf("it is\n%+v\nand was\n%+v", now, all)
			}
		})
	}
}

func decryptedWith(t *testing.T, key, text string) (objects []backup.Object) {
	t.Helper()
	f, err := os.Open(key)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	keys, err := age.ParseIdentities(f)
	if err != nil {
		t.Fatal(err)
	}
	r, err := age.Decrypt(armor.NewReader(strings.NewReader(text)), keys...)
	if err == nil {
		err = json.NewDecoder(r).Decode(&objects)
	}
	if err != nil {
		t.Fatal(err)
	}
	return objects
}
