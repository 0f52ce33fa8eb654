package api_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	appsv1ac "k8s.io/client-go/applyconfigurations/apps/v1"
	corev1ac "k8s.io/client-go/applyconfigurations/core/v1"
	metav1ac "k8s.io/client-go/applyconfigurations/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
)

const applyPatch = "application/apply-patch+yaml"

// applied is a DaemonSet as far as a manager cares about it.
func applied(spec string) string {
	return `{"apiVersion":"apps/v1","kind":"DaemonSet","metadata":{"name":"web"},"spec":` + spec + `}`
}

func webOf(t *testing.T, h *apitest.Host) *appsv1.DaemonSet {
	t.Helper()
	obj, ok := h.Cache.Get(apitest.DaemonSets, "default", "web")
	if !ok {
		t.Fatal("web is gone")
	}
	return obj.(*appsv1.DaemonSet)
}

// managersOf are the managers of an object's fields, "NAME OPERATION", sorted.
func managersOf(obj metav1.Object) []string {
	var names []string
	for _, m := range obj.GetManagedFields() {
		names = append(names, m.Manager+" "+string(m.Operation))
	}
	slices.Sort(names)
	return names
}

func TestKubectlServerSideApply(t *testing.T) {
	h := apitest.Start(t)
	populate(t, h)
	k := h.Kubectl(t, "alice", apitest.Admins)
	changed := strings.Replace(web, "  labels: {app: web}\nspec:", "  labels: {tier: front}\nspec:", 1)
	steps := []struct {
		stdin, args string
		code        int
		want        string
		managers    string
		check       func(ds *appsv1.DaemonSet) bool
	}{
		{web, "apply --server-side -f -", 0, "daemonset.apps/web serverside-applied", "kubectl Apply", nil},
		{web, "apply --server-side -f -", 0, "serverside-applied", "kubectl Apply", func(ds *appsv1.DaemonSet) bool { return ds.Generation == 1 }},
		{web, "diff --server-side -f -", 0, "", "kubectl Apply", nil},
		{changed, "apply --server-side -f - --dry-run=server", 0, "serverside-applied (server dry run)", "kubectl Apply", func(ds *appsv1.DaemonSet) bool { return ds.Labels["app"] == "web" }},
		{changed, "diff --server-side -f -", 1, "+    tier: front", "kubectl Apply", func(ds *appsv1.DaemonSet) bool { return ds.Labels["app"] == "web" }},
		{"", "label ds web mine=1", 0, "labeled", "kubectl Apply,kubectl-label Update", nil},
		{changed, "apply --server-side -f -", 0, "serverside-applied", "kubectl Apply,kubectl-label Update", func(ds *appsv1.DaemonSet) bool {
			return fmt.Sprint(ds.Labels) == "map[mine:1 tier:front]" // what is no longer applied goes, what others wrote stays
		}},
		{"", "set image ds/web main=busybox:2", 0, "image updated", "kubectl Apply,kubectl-label Update,kubectl-set Update", nil},
		{web, "apply --server-side -f -", 1, `conflict with "kubectl-set" using apps/v1: .spec.template.spec.containers[name="main"].image`, "kubectl Apply,kubectl-label Update,kubectl-set Update", nil},
		{web, "diff --server-side -f -", 2, `conflict with "kubectl-set"`, "kubectl Apply,kubectl-label Update,kubectl-set Update", nil},
		{web, "apply --server-side -f - --force-conflicts", 0, "serverside-applied", "kubectl Apply,kubectl-label Update", func(ds *appsv1.DaemonSet) bool {
			return ds.Spec.Template.Spec.Containers[0].Image == "busybox:1.36"
		}},
		{"", "get ds web -o yaml", 0, "kind: DaemonSet\nmetadata:\n  creationTimestamp", "kubectl Apply,kubectl-label Update", nil},
		{"", "get ds web -o yaml --show-managed-fields", 0, "manager: kubectl-label\n    operation: Update", "kubectl Apply,kubectl-label Update", nil},
	}
	for _, step := range steps {
		r := k.Try(step.stdin, strings.Split(step.args, " ")...)
		if r.Code != step.code || !strings.Contains(r.Out+r.Err, step.want) {
			t.Errorf("kubectl %s: exit %d, want %d and %q in\n%s%s", step.args, r.Code, step.code, step.want, r.Out, r.Err)
		}
		if ds, ok := h.Cache.Get(apitest.DaemonSets, "default", "web"); ok {
			if got := strings.Join(managersOf(ds), ","); got != step.managers || step.check != nil && !step.check(ds.(*appsv1.DaemonSet)) {
				t.Errorf("kubectl %s: managers %s, want %s; %+v", step.args, got, step.managers, ds)
			}
		}
	}
}

// What was applied with kubectl's own merge goes on with the server's: the manifest's fields move to their new manager.
func TestKubectlMigratesToServerSideApply(t *testing.T) {
	h, k := start(t)
	if got := managersOf(webOf(t, h)); !slices.Equal(got, []string{"kubectl-client-side-apply Update"}) {
		t.Fatalf("managers %v", got)
	}
	k.Run(web, "apply", "--server-side", "-f", "-")
	if got := managersOf(webOf(t, h)); !slices.Equal(got, []string{"kubectl Apply", "kubectl-last-applied Apply"}) {
		t.Errorf("managers %v", got)
	}
	k.Run(strings.Replace(web, "      nodeSelector: {disktype: ssd}\n", "", 1), "apply", "--server-side", "-f", "-")
	if ds := webOf(t, h); len(ds.Spec.Template.Spec.NodeSelector) > 0 || ds.Generation != 2 {
		t.Errorf("the node selector is not applied any more and stays: %+v", ds)
	}
	wantAll(t, k.Run(web, "apply", "-f", "-"), "daemonset.apps/web configured") // and back
}

// Managers may share a field. It goes when the last one drops it.
func TestApplyShares(t *testing.T) {
	h, _ := start(t)
	c := newClient(t, h, "alice", apitest.Admins)
	apply := func(manager, spec string) {
		t.Helper()
		if a := c.do("PATCH", appsV1+"/daemonsets/web?fieldManager="+manager, applyPatch, applied(spec)); a.code != 200 {
			t.Fatalf("%d %s", a.code, a.body)
		}
	}
	apply("a", `{"minReadySeconds":7}`)
	apply("b", `{"minReadySeconds":7}`)
	for _, manager := range []string{"a", "b"} {
		if got := webOf(t, h).Spec.MinReadySeconds; got != 7 {
			t.Errorf("before %s drops it: %d", manager, got)
		}
		apply(manager, `{}`)
	}
	if got := webOf(t, h).Spec.MinReadySeconds; got != 0 {
		t.Errorf("nobody wants it any more: %d", got)
	}
}

func TestApplyAnswers(t *testing.T) {
	h, _ := start(t)
	admin, olga := newClient(t, h, "alice", apitest.Admins), newClient(t, h, "olga", apitest.Operators)
	const one, other = appsV1 + "/daemonsets/web?fieldManager=a", appsV1 + "/daemonsets/new?fieldManager=a"
	complete := strings.Replace(web, "name: web", "name: new", 1)
	for _, tt := range []struct {
		c          *client
		path, body string
		code       int
		want       string
	}{
		{admin, appsV1 + "/daemonsets/web", applied("{}"), 422, "fieldManager: Required value: is required for apply patch"},
		{admin, one, `{"kind":"DaemonSet"}`, 400, "invalid object type: /, Kind=DaemonSet"},
		{admin, one, ``, 400, "invalid object type"},
		{admin, one, `[1]`, 400, "error decoding patch"},
		{admin, one, "a: b: c", 400, "error decoding patch"},
		{admin, one, "null: 1", 400, "unsupported map key of type: null"},
		{admin, one, applied(`{"x":1}`), 400, ".spec.x: field not declared in schema"},
		{admin, one, applied(`{"minReadySeconds":"a"}`), 400, "minReadySeconds"},
		{admin, one, applied(`{"template":{"spec":{"containers":[{"image":"x"}]}}}`), 422, "spec.template.spec.containers[1].name: Required value"},
		{admin, one, applied(`{"template":{"spec":{"containers":[{"name":"x"},{"name":"x"}]}}}`), 400, `duplicate entries for key`},
		{admin, one + "&fieldValidation=Strict", "kind: DaemonSet\napiVersion: apps/v1\nmetadata: {name: web}\nmetadata: {name: web}", 400, `key \"metadata\" already set`},
		{admin, one, `{"apiVersion":"apps/v1","kind":"DaemonSet","metadata":{"name":"other"}}`, 400, "does not match the name on the URL"},
		{admin, one, `{"apiVersion":"apps/v1","kind":"DaemonSet","metadata":{"managedFields":[]}}`, 400, "metadata.managedFields must be nil"},
		{admin, one, `{"apiVersion":"apps/v1","kind":"DaemonSet","metadata":{"name":"web","resourceVersion":"1"}}`, 409, "the object has been modified"},
		{admin, one, applied(`{"minReadySeconds":3,"template":{"spec":{"containers":[{"name":"main","image":"x"}]}}}`), 409, `{"reason":"FieldManagerConflict","message":"conflict with \"kubectl-client-side-apply\" using apps/v1`},
		{admin, other, applied("{}"), 400, "the name of the object (web) does not match the name on the URL (new)"},
		{admin, other, strings.Replace(complete, "metadata:", "metadata:\n  uid: x", 1), 409, "uid mismatch: the provided object specified uid x, and no existing object was found"},
		{admin, other, strings.Replace(complete, "metadata:", "metadata:\n  resourceVersion: \"1\"", 1), 400, "resourceVersion should not be set"},
		{admin, other, strings.Replace(applied("{}"), "web", "new", 1), 422, "spec.selector: Required value"},
		{admin, strings.Replace(other, "default", "nowhere", 1), complete, 404, `namespaces \"nowhere\" not found`},
		{admin, inDefault + "/pods/new/ephemeralcontainers?fieldManager=a", `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"new"},"spec":{"nodeName":"host-01","containers":[{"name":"a","image":"b"}]}}`, 404, `pods \"new\" not found`},
		{admin, "/api/v1/nodes/new?fieldManager=a", `{"apiVersion":"v1","kind":"Node","metadata":{"name":"new"}}`, 404, `nodes \"new\" not found`},
		{olga, other, complete, 403, `User \"olga\" cannot create resource \"daemonsets\"`},
		{olga, one, applied(`{"minReadySeconds":3}`), 403, "operators may only change labels and annotations, and restart or undo a rollout"},
		{olga, one, `{"apiVersion":"apps/v1","kind":"DaemonSet","metadata":{"name":"web","labels":{"a":"b"}}}`, 200, `"a":"b"`},
		{admin, other + "&dryRun=All", complete, 201, `"manager":"a","operation":"Apply"`},
		{admin, other, complete, 201, `"manager":"a","operation":"Apply"`},
		{admin, other, complete, 200, `"manager":"a","operation":"Apply"`},
	} {
		if a := tt.c.do("PATCH", tt.path, applyPatch, tt.body); a.code != tt.code || !strings.Contains(a.body, tt.want) {
			t.Errorf("%s %.100s\n got %d %.400s\nwant %d %s", tt.path, tt.body, a.code, a.body, tt.code, tt.want)
		}
	}
}

// An apply is tried again when somebody creates, changes or deletes the object at the same time.
func TestApplyRaces(t *testing.T) {
	h, _ := start(t)
	c := newClient(t, h, "alice", apitest.Admins)
	old := webOf(t, h)
	races := []func(){
		func() { h.Cache.Delete(apitest.DaemonSets, "default", "web") },
		func() { h.Cache.Set(apitest.DaemonSets, old.DeepCopy()) },
		func() {
			moved := old.DeepCopy()
			moved.Annotations = map[string]string{"race": "won"}
			h.Cache.Set(apitest.DaemonSets, moved)
		},
	}
	h.Backend.OnWrite = func(cache.Write) error {
		if len(races) > 0 {
			races[0]()
			races = races[1:]
		}
		return nil
	}
	a := c.do("PATCH", appsV1+"/daemonsets/web?fieldManager=a&force=true", applyPatch, strings.Replace(web, "1.36", "2", 1))
	if ds := webOf(t, h); a.code != 200 || len(races) > 0 || ds.Annotations["race"] != "won" || ds.Spec.Template.Spec.Containers[0].Image != "busybox:2" {
		t.Errorf("%d %s", a.code, a.body)
	}
}

// Whoever writes is the manager of what changed, by the name in the request or that of the program.
func TestEveryWriterIsAManager(t *testing.T) {
	h := apitest.Start(t)
	c := newClient(t, h, "alice", apitest.Admins)
	const cm = inDefault + "/configmaps/a"
	long := strings.Repeat("ü", 100)
	for _, tt := range []struct{ method, path, contentType, body, agent, manager string }{
		{"POST", inDefault + "/configmaps", "application/json", `{"metadata":{"name":"a"},"data":{"a":"1","z":"0"}}`, "curl/7.0 (x)", "curl"},
		{"PUT", cm, "application/json", `{"metadata":{"name":"a"},"data":{"a":"2","z":"0"}}`, "x\ty", "xy"},
		{"PATCH", cm, merge, `{"data":{"a":"3"}}`, long, long[:128]},
		{"PATCH", cm, strategic, `{"data":{"a":"4"}}`, "/", "unknown"},
		{"PATCH", cm + "?fieldManager=me", jsonPatch, `[{"op":"replace","path":"/data/a","value":"5"}]`, "x", "me"},
		{"PATCH", cm + "?fieldManager=you&force=true", applyPatch, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a"},"data":{"a":"6"}}`, "x", "you"},
	} {
		if a := c.do(tt.method, tt.path, tt.contentType, tt.body, "User-Agent", tt.agent); a.code/100 != 2 {
			t.Fatalf("%s %s: %d %s", tt.method, tt.path, a.code, a.body)
		}
		obj, _ := h.Cache.Get(apitest.ConfigMaps, "default", "a")
		var owners []string
		for _, m := range obj.GetManagedFields() {
			if strings.Contains(m.FieldsV1.GetRawString(), `"f:a"`) {
				owners = append(owners, m.Manager)
			}
			if m.Time == nil {
				t.Errorf("%s has no time", m.Manager)
			}
		}
		if len(owners) != 1 || owners[0] != tt.manager {
			t.Errorf("%s %s by %q: data.a belongs to %q", tt.method, tt.contentType, tt.agent, owners)
		}
	}
}

// The notes can be wiped, as Kubernetes' documentation says how, and stay so until the next apply.
func TestManagersCanBeForgotten(t *testing.T) {
	h, k := start(t)
	k.Run("", "patch", "ds", "web", "--type=merge", "-p", `{"metadata":{"managedFields":[{}]}}`)
	k.Run("", "label", "ds", "web", "a=b")
	if got := managersOf(webOf(t, h)); got != nil {
		t.Errorf("managers %v", got)
	}
	wantAll(t, k.Run(web, "apply", "--server-side", "-f", "-"), "serverside-applied")
	if got := managersOf(webOf(t, h)); !slices.Contains(got, "kubectl Apply") {
		t.Errorf("managers %v", got)
	}
}

// What else kubectl does with a manifest: prune what is no longer in it, keep it for the next apply, replace the object.
func TestKubectlManifests(t *testing.T) {
	h, k := start(t)
	t.Setenv("KUBECTL_APPLYSET", "true")
	part := func(names ...string) (text string) {
		for _, name := range names {
			text += "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: " + name + ", labels: {part: x}}\n"
		}
		return text
	}
	for _, step := range []struct {
		stdin, args string
		code        int
		want        string
	}{
		{part("one", "two"), "apply -f -", 0, "configmap/two created"},
		{part("one"), "apply -f - --prune -l part=x --prune-allowlist=core/v1/ConfigMap", 0, "configmap/two pruned"},
		{part("one", "two"), "apply -f - --prune --applyset=mine -n default", 0, "configmap/two created"},
		{part("one"), "apply -f - --prune --applyset=mine -n default", 0, "configmap/two pruned"},
		{web, "delete -f -", 0, "deleted"},
		{web, "create -f - --save-config", 0, "daemonset.apps/web created"},
		{web, "apply -f -", 0, "daemonset.apps/web unchanged"},
		{"", "apply view-last-applied ds/web", 0, "image: busybox:1.36"},
		{web, "replace -f - --save-config", 0, "daemonset.apps/web replaced"},
		{web, "replace --force -f -", 0, "daemonset.apps/web replaced"},
		{web, "apply -f -", 0, "daemonset.apps/web configured"},
		{"", "annotate ds web a=b", 0, "annotated"},
		{"", "annotate ds web a=c", 1, "--overwrite is false"},
		{"", "annotate ds web a=c --overwrite", 0, "annotated"},
		{"", "label ds web a=b --resource-version=1", 1, "the object has been modified"},
		{"", "set selector ds web a=b", 1, "setting a selector is only supported for Services"},
	} {
		if r := k.Try(step.stdin, strings.Split(step.args, " ")...); r.Code != step.code || !strings.Contains(r.Out+r.Err, step.want) {
			t.Errorf("kubectl %s: exit %d, want %d and %q in\n%s%s", step.args, r.Code, step.code, step.want, r.Out, r.Err)
		}
	}
	if webOf(t, h).Annotations["a"] != "c" {
		t.Error("the annotation is not what was written last")
	}
}

// A controller's way: read what it has applied before, change that, apply it again.
func TestClientGoApplies(t *testing.T) {
	h := apitest.Start(t)
	daemonSets := kubernetes.NewForConfigOrDie(h.Config(t, "alice", apitest.Admins)).AppsV1().DaemonSets("default")
	options := metav1.ApplyOptions{FieldManager: "controller"}
	labels := map[string]string{"app": "web"}
	container := corev1ac.Container().WithName("main").WithImage("busybox:1")
	wanted := appsv1ac.DaemonSet("web", "default").WithSpec(appsv1ac.DaemonSetSpec().WithSelector(metav1ac.LabelSelector().WithMatchLabels(labels)).
		WithTemplate(corev1ac.PodTemplateSpec().WithLabels(labels).WithSpec(corev1ac.PodSpec().WithContainers(container))))
	made, err := daemonSets.Apply(t.Context(), wanted, options)
	if err != nil {
		t.Fatal(err)
	}
	again, err := appsv1ac.ExtractDaemonSet(made, "controller")
	if err != nil || again.Spec == nil || len(again.Spec.Template.Spec.Containers) != 1 || again.Spec.UpdateStrategy != nil {
		t.Fatalf("what was applied: %+v %v", again, err)
	}
	again.Spec.Template.Spec.Containers[0].WithImage("busybox:2")
	made, err = daemonSets.Apply(t.Context(), again, options)
	if err != nil || made.Spec.Template.Spec.Containers[0].Image != "busybox:2" {
		t.Errorf("%+v %v", made, err)
	}
	_, err = daemonSets.ApplyStatus(t.Context(), again, options)
	if !apierrors.IsMethodNotSupported(err) {
		t.Errorf("a status was applied: %v", err)
	}
	_, err = daemonSets.Apply(t.Context(), wanted, metav1.ApplyOptions{FieldManager: "other"})
	if causes, _ := apierrors.StatusCause(err, metav1.CauseTypeFieldManagerConflict); !apierrors.IsConflict(err) || causes.Field != `.spec.template.spec.containers[name="main"].image` {
		t.Errorf("another manager: %v", err)
	}
}
