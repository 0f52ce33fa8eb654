package store

import (
	"bytes"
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
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/registry"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// shown is all that users see of the fleet, but for what hosts report and resourceVersions.
func shown(h *agenttest.Host) map[string]string {
	h.T.Helper()
	all := map[string]string{}
	for _, o := range core.ListCached[cache.Object](h.Loop.Env, objects.ResourceRevisions) {
		all["revision "+o.GetNamespace()+"/"+o.GetName()] = text(h, o)
	}
	for kind, resource := range manifest.Resources() {
		for _, o := range core.ListCached[cache.Object](h.Loop.Env, resource) {
			all[kind+" "+o.GetNamespace()+"/"+o.GetName()] = text(h, o)
		}
	}
	return all
}

func text(h *agenttest.Host, o cache.Object) string {
	h.T.Helper()
	o = o.DeepCopyObject().(cache.Object)
	o.SetResourceVersion("")
	switch o := o.(type) {
	case *appsv1.DaemonSet:
		o.Status = appsv1.DaemonSetStatus{}
	case *appsv1.ControllerRevision:
		if o.Annotations[revisionmeta.AnnotationOutcome] == revisionmeta.OutcomeProvisional { // a restore records a complete update
			delete(o.Annotations, revisionmeta.AnnotationOutcome)
		}
	case *corev1.Node:
		o.Status, o.CreationTimestamp.Time = corev1.NodeStatus{}, time.Time{}
	case *corev1.Namespace:
		if o.Name == "default" || strings.HasPrefix(o.Name, "kube-") {
			o.CreationTimestamp.Time = time.Time{} // the host's own
		}
	}
	b, err := json.Marshal(o)
	if err != nil {
		h.T.Fatal(err)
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
	text := strings.Replace(agenttest.WebOf(image, ""), "metadata: {name: web}", "metadata: {name: web, annotations: {picket.io/restart-on-config: \"true\"}}", 1)
	return strings.Replace(text, "{name: web, image", "{name: web, envFrom: [{secretRef: {name: key}}], image", 1)
}

// All hosts lose their disks, and everything comes back through any of them. The pods run on.
func TestAllStateIsLostAndRestored(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, down := f.Hosts[0], f.Hosts[2]
		one.Apply(backedUp + webRestarting("busybox:1"))
		f.Within(time.Minute, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		one.Apply(webRestarting("busybox:2"))
		one.Apply("{apiVersion: v1, kind: Secret, metadata: {name: key}, data: {key: bmV3}}")
		for _, h := range f.Hosts {
			if err := one.ChangeNodeOf(h.Config.Node.Name, func(n *corev1.Node) {
				n.Labels["rack"], n.Annotations = h.Config.Node.Name, map[string]string{"note": "x"}
				n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: "a", Value: "b", Effect: corev1.TaintEffectPreferNoSchedule})
				n.Spec.Unschedulable = h == down
			}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * time.Minute)
		before := shown(one.Host)
		down.Kill()
		time.Sleep(time.Minute)
		file := f.Hosts[1].Backup()
		if len(file.Problems) > 0 {
			t.Error(file.Problems)
		}
		var ran []string
		for _, h := range f.Hosts {
			for _, c := range h.Running() {
				ran = append(ran, c.ID)
			}
			h.Kill()
			h.Wipe()
		}
		for _, h := range f.Hosts {
			h.Boot()
		}
		f.Within(time.Minute, "all hosts are ready everywhere", f.AllReady)
		listed := slices.DeleteFunc(slices.Clone(file.Objects), func(o backup.Object) bool { return strings.Contains(o.Key, "ConfigSnapshot/") })
		outcomes, told := f.Hosts[1].Restore(file.Objects, backup.Options{})
		if outcomes[backup.Restored] != len(listed) {
			t.Errorf("%v: %s", outcomes, told)
		}
		f.Within(time.Minute, "web is there", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		time.Sleep(5 * time.Minute)
		var run []string
		for _, h := range f.Hosts {
			sameObjects(t, shown(h.Host), before)
			for _, c := range h.Running() {
				run = append(run, c.ID)
			}
		}
		if !slices.Equal(run, ran) || len(run) != 3 {
			t.Errorf("running are %q, before %q", run, ran)
		}
		if outcomes, told := one.Restore(file.Objects, backup.Options{}); outcomes[backup.Unchanged] != len(listed) {
			t.Errorf("the second time: %v: %s", outcomes, told)
		}
	})
}

// A host that was away while the others were wiped has the old state. It undoes nothing that was changed after the restore.
func TestAHostReturnsAfterARestore(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, away := f.Hosts[0], f.Hosts[2]
		for _, value := range []string{"1", "2"} {
			one.Apply(agenttest.Settings(value))
		}
		time.Sleep(5 * time.Minute)
		file := one.Backup()
		away.Kill()
		for _, h := range f.Hosts[:2] {
			h.Kill()
			h.Wipe()
		}
		for _, h := range f.Hosts[:2] {
			h.Boot()
		}
		if outcomes, told := one.Restore(file.Objects, backup.Options{}); outcomes[backup.Restored] != 1 {
			t.Errorf("%v: %s", outcomes, told)
		}
		one.Apply(agenttest.Settings("3"))
		away.Boot()
		time.Sleep(5 * time.Minute)
		for _, h := range f.Hosts {
			if o, ok := h.Loop.Cache.Get(objects.ResourceConfigMaps, "default", "settings"); !ok || o.(*corev1.ConfigMap).Data["a"] != "3" {
				t.Errorf("%s has %v", h.Config.Node.Name, o)
			}
			if told := h.EventsOf("Overwritten"); len(told) > 0 {
				t.Error(told)
			}
		}
	})
}

// What is there stays unless it is to be replaced. What is equal gets the history that it lacks.
func TestRestoreBesideWhatIsThere(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.File("web.yaml", agenttest.WebOf("busybox:1", ""))
		h.File("web.yaml", agenttest.WebOf("busybox:2", ""))
		h.Apply(backedUp)
		invalid := &corev1.Service{ // earlier releases did not check Services
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Service"}, ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"},
			Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{}}},
		}
		if _, err := h.Write(cache.Write{Resource: objects.Resources["Service"], Namespace: "shop", Name: "web", Object: invalid, Create: true}); err != nil {
			t.Fatal(err)
		}
		h.After(time.Minute)
		file, before := h.Backup(), shown(h)
		all := len(file.Objects)
		again := func(what string, options backup.Options, want map[backup.Outcome]int, named ...string) {
			t.Helper()
			outcomes, told := h.Restore(file.Objects, options)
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

		h.Apply(agenttest.WebOf("busybox:3", ""))
		h.Apply("{apiVersion: v1, kind: Secret, metadata: {name: key}, data: {key: bmV3}}")
		if err := h.Delete(objects.ResourceConfigMaps, "shop", "settings"); err != nil {
			t.Fatal(err)
		}
		h.After(time.Minute)
		changed := shown(h)
		want := map[backup.Outcome]int{backup.Restored: 1, backup.Kept: 2, backup.Unchanged: all - 3}
		again("a dry run", backup.Options{DryRun: true}, want, "daemonset/default/web", "secret/default/key")
		sameObjects(t, shown(h), changed)
		again("beside others", backup.Options{}, want, "daemonset/default/web", "secret/default/key")
		if image := h.OnlyPod().Spec.Containers[0].Image; image != "busybox:3" {
			t.Errorf("%s runs", image)
		}
		again("in place of others", backup.Options{Replace: true}, map[backup.Outcome]int{backup.Replaced: 2, backup.Unchanged: all - 2})
		h.After(time.Minute)
		if image := h.OnlyPod().Spec.Containers[0].Image; image != "busybox:2" {
			t.Errorf("%s runs", image)
		}
		if d := h.DaemonSet("web"); d.Generation != 4 || d.Status.ObservedGeneration != 4 || len(core.ListCached[cache.Object](h.Loop.Env, objects.ResourceRevisions)) != 3 {
			t.Errorf("generation %d, %d observed, revisions %v", d.Generation, d.Status.ObservedGeneration, core.ListCached[cache.Object](h.Loop.Env, objects.ResourceRevisions))
		}

		// The host begins anew and reads its manifest file first.
		ran := h.Running()[0].ID
		h.Stop()
		if err := os.Remove(filepath.Join(h.Dir, "state.db")); err != nil {
			t.Fatal(err)
		}
		h.Boot()
		h.File("web.yaml", agenttest.WebOf("busybox:2", ""))
		again("after the files", backup.Options{}, map[backup.Outcome]int{backup.HistoryRestored: 1, backup.Restored: all - 1})
		again("after the files, again", backup.Options{}, map[backup.Outcome]int{backup.Unchanged: all})
		revisions, first := core.ListCached[*appsv1.ControllerRevision](h.Loop.Env, objects.ResourceRevisions), ""
		for _, r := range revisions {
			if r.Revision == 1 {
				first = "revision default/" + r.Name
			}
		}
		if now := shown(h); len(revisions) != 2 || now[first] == "" || now[first] != before[first] {
			t.Errorf("of %d revisions the first is\n%s\nand was\n%s", len(revisions), now[first], before[first])
		}
		h.File("late.yaml", agenttest.WebOf("busybox:1", ""))
		h.After(time.Minute)
		if now := h.Running(); len(now) != 1 || now[0].ID != ran || h.DaemonSet("web").Spec.Template.Spec.Containers[0].Image != "busybox:2" {
			t.Errorf("running are %v, before %s", now, ran)
		}
	})
}

// Objects of a newer release come back whole, or are refused by name. So is everything that is no object.
func TestRestoreOfWhatIsNotKnown(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.Settings("1") + "---\n" + agenttest.WebOf("busybox:1", ""))
		file := h.Backup()
		for i, o := range file.Objects {
			file.Objects[i].Body = bytes.Replace(o.Body, []byte(`"metadata": {`), []byte(`"mesh": {"a": 1}, "metadata": {`), 1)
		}
		if outcomes, told := h.Restore(file.Objects, backup.Options{Replace: true}); outcomes[backup.Refused] != 2 || !strings.Contains(told, "daemonset/default/web refused") || !strings.Contains(told, "mesh") {
			t.Errorf("%v: %s", outcomes, told)
		}
		for _, resource := range []schema.GroupResource{objects.ResourceDaemonSets, objects.ResourceConfigMaps} {
			for _, o := range core.ListCached[cache.Object](h.Loop.Env, resource) {
				if err := h.Delete(resource, o.GetNamespace(), o.GetName()); err != nil {
					t.Fatal(err)
				}
			}
		}
		if outcomes, told := h.Restore(file.Objects, backup.Options{}); outcomes[backup.Restored] != 2 {
			t.Errorf("%v: %s", outcomes, told)
		}
		for _, o := range h.Backup().Objects {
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
			if outcomes, told := h.Restore([]backup.Object{bad, good}, backup.Options{}); outcomes[backup.Refused] != 1 || outcomes[backup.Unchanged] != 1 || !strings.Contains(told, want) {
				t.Errorf("%s: %v: %s", want, outcomes, told)
			}
		}
	})
}

// withoutRestoredUpdate removes what a restore records about the update of a DaemonSet: that it needs no canary, and has run on all hosts.
func withoutRestoredUpdate(t *testing.T, body []byte) []byte {
	var fields map[string]any
	if err := json.Unmarshal(body, &fields); err != nil {
		t.Fatal(err)
	}
	delete(fields, "update")
	if revisions, _ := fields["revisions"].([]any); len(revisions) > 0 {
		current := revisions[len(revisions)-1].(map[string]any)
		unstructured.RemoveNestedField(current, "metadata", "annotations", revisionmeta.AnnotationOutcome)
		if others, _, _ := unstructured.NestedMap(current, "metadata", "annotations"); len(others) == 0 {
			unstructured.RemoveNestedField(current, "metadata", "annotations")
		}
	}

	rest, err := json.Marshal(fields)
	if err != nil {
		t.Fatal(err)
	}
	return rest
}

// A backup of any release comes back in every later one. The files may not change, only get company.
func TestStoredBackups(t *testing.T) {
	for format := 1; format <= backup.Format; format++ {
		agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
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
			if outcomes, told := h.Restore(all, backup.Options{}); outcomes[backup.Restored] != len(all) || len(all) != 7 {
				t.Errorf("%v: %s", outcomes, told)
			}
			now := h.Backup().Objects
			for i := range all {
				if i >= len(now) || !registry.SameJSON(withoutRestoredUpdate(t, now[i].Body), all[i].Body) {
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
