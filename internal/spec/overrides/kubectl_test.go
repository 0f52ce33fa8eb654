package overrides

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	kubectlpatch "k8s.io/kubectl/pkg/cmd/patch"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/internal/spec/poddefaults"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// Rendering is deterministic, and gives the result of `kubectl patch --local` with the defaults of a template. Only the order of containers
// and variables may differ, which kubectl takes from the patch; with $setElementOrder/env, the variables have kubectl's order too.
func TestRenderEqualsKubectlPatch(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ds.json")
	for seed := range longtest.Size[uint64](150, 2000) {
		g := generator{rand.New(rand.NewPCG(seed, 45))}
		template, ordered := g.template(t), seed%2 == 0
		patches := []object{g.patch(template, ordered), g.patch(template, ordered)}
		template.Annotations = map[string]string{
			Annotation: toJSON(t, []object{{"nodes": "a", "spec": patches[0]}, {"nodes": "b", "spec": patches[1]}}), "kept": "yes",
		}
		before := toJSON(t, template)
		for i, patch := range patches {
			got := mustRender(t, template, i+1)
			if again := mustRender(t, template.DeepCopy(), i+1); toJSON(t, again) != toJSON(t, got) || toJSON(t, template) != before {
				t.Fatalf("seed %d: rendering is not deterministic, or changes the template", seed)
			}
			want := kubectlPatch(t, file, template, patch)
			delete(want.Annotations, Annotation)
			poddefaults.Set(&want.Spec)
			for _, list := range [][]corev1.Container{want.Spec.InitContainers, want.Spec.Containers} {
				slices.SortFunc(list, func(a, b corev1.Container) int { return strings.Compare(a.Name, b.Name) })
			}
			if !ordered {
				checkEnvOrder(t, seed, template, got)
				sortEnv(got)
				sortEnv(want)
			}
			if toJSON(t, got) != toJSON(t, want) {
				t.Fatalf("seed %d: the patch %s\ngives   %s\nkubectl %s", seed, toJSON(t, patch), toJSON(t, got), toJSON(t, want))
			}
		}
	}
}

// kubectlPatch runs kubectl's command with an empty kubeconfig.
func kubectlPatch(t *testing.T, file string, template *corev1.PodTemplateSpec, patch object) *corev1.PodTemplateSpec {
	t.Helper()
	ds := object{"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": object{"name": "web"}, "spec": object{"template": template}}
	if err := os.WriteFile(file, []byte(toJSON(t, ds)), 0o600); err != nil {
		t.Fatal(err)
	}
	cmdutil.BehaviorOnFatal(func(message string, _ int) { t.Fatalf("kubectl patch %s: %s", toJSON(t, patch), message) })
	defer cmdutil.DefaultBehaviorOnFatal()
	config := clientcmd.NewDefaultClientConfig(*clientcmdapi.NewConfig(), &clientcmd.ConfigOverrides{})
	streams, _, out, _ := genericiooptions.NewTestIOStreams()
	cmd := kubectlpatch.NewCmdPatch(cmdutil.NewFactory(genericclioptions.NewTestConfigFlags().WithClientConfig(config)), streams)
	cmd.SetArgs([]string{"--local", "-f", file, "-o", "json", "-p", toJSON(t, object{"spec": object{"template": object{"spec": patch}}})})
	if err := cmd.Execute(); err != nil {
		t.Fatal(err)
	}
	var patched appsv1.DaemonSet
	if err := json.Unmarshal(out.Bytes(), &patched); err != nil {
		t.Fatal(err)
	}
	return &patched.Spec.Template
}

func allContainers(t *corev1.PodTemplateSpec) []corev1.Container {
	return slices.Concat(t.Spec.InitContainers, t.Spec.Containers)
}

func envNames(c corev1.Container) (names []string) {
	for _, v := range c.Env {
		names = append(names, v.Name)
	}
	return names
}

func sortEnv(t *corev1.PodTemplateSpec) {
	for _, c := range allContainers(t) {
		slices.SortFunc(c.Env, func(a, b corev1.EnvVar) int { return strings.Compare(a.Name, b.Name) })
	}
}

// checkEnvOrder requires the template's variables first, in their order. The generated values refer to no variables.
func checkEnvOrder(t *testing.T, seed uint64, template, rendered *corev1.PodTemplateSpec) {
	t.Helper()
	for i, c := range allContainers(rendered) {
		got := envNames(c)
		kept := slices.DeleteFunc(envNames(allContainers(template)[i]), func(name string) bool { return !slices.Contains(got, name) })
		if !slices.Equal(got[:len(kept)], kept) {
			t.Fatalf("seed %d: the variables %v do not begin with %v", seed, got, kept)
		}
	}
}

type object = map[string]any

func toJSON(t *testing.T, value any) string {
	t.Helper()
	data, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// generator creates templates and patches from few names, so that patches often change, add and delete items.
type generator struct{ *rand.Rand }

func (g generator) oneOf(values ...any) any { return values[g.IntN(len(values))] }

// some returns a random selection of keys and values, which alternate in pairs.
func (g generator) some(pairs ...any) object {
	o := object{}
	for i := 0; i < len(pairs); i += 2 {
		if g.IntN(2) == 0 {
			o[pairs[i].(string)] = pairs[i+1]
		}
	}
	return o
}

// items returns up to four items in random order. Each has a different value for key.
func (g generator) items(key, prefix string, item func() object) []object {
	list := []object{}
	for _, n := range g.Perm(5)[:g.IntN(5)] {
		o := item()
		o[key] = fmt.Sprint(prefix, n)
		list = append(list, o)
	}
	return list
}

// fields returns the fields of a container. In a patch, remove is a directive; it replaces some items of lists.
func (g generator) fields(remove func() object) object {
	or := func(item func() object) func() object {
		return func() object {
			if remove != nil && g.IntN(4) == 0 {
				return remove()
			}
			return item()
		}
	}
	return g.some(
		"image", g.oneOf("agent", "agent:7", "agent:latest"),
		"args", g.oneOf(nil, []string{"-v"}, []string{"-a", "-b"}),
		"imagePullPolicy", g.oneOf(nil, "Never"),
		"resources", g.oneOf(nil, object{"limits": g.some("memory", g.oneOf("1Gi", "2048Mi"), "cpu", g.oneOf(2, 0.5, "100u"))}),
		"readinessProbe", g.oneOf(nil, object{"httpGet": object{"port": g.oneOf(80, "http")}}, object{"periodSeconds": 3}),
		"securityContext", g.some("runAsUser", g.oneOf(nil, 0, 1000), "capabilities", object{"add": []any{g.oneOf("NET_ADMIN", "BPF")}}),
		"env", g.items("name", "V", or(func() object { return object{"value": fmt.Sprint(g.IntN(9))} })),
		"volumeMounts", g.items("mountPath", "/m", or(func() object { return g.some("name", "v1", "readOnly", true) })),
	)
}

func (g generator) volume() object {
	return g.oneOf(object{"emptyDir": object{}}, object{"secret": object{"secretName": g.oneOf("a", "b")}},
		object{"hostPath": object{"path": g.oneOf("/a", "/b")}}).(object)
}

// template returns a defaulted template whose containers are sorted by name.
func (g generator) template(t *testing.T) *corev1.PodTemplateSpec {
	spec := g.some("volumes", g.items("name", "v", g.volume), "hostNetwork", true, "nodeSelector", object{"disk": "ssd"}, "hostPID", true,
		"imagePullSecrets", g.items("name", "s", func() object { return object{} }))
	for _, list := range []string{"initContainers", "containers"} {
		var containers []object
		for i := range 1 + g.IntN(3) {
			c := g.fields(nil)
			c["name"], c["ports"] = fmt.Sprint(list[:1], i), g.oneOf(nil, []object{{"containerPort": 80 + i}})
			containers = append(containers, c)
		}
		spec[list] = containers
	}
	template := &corev1.PodTemplateSpec{}
	if err := json.Unmarshal([]byte(toJSON(t, spec)), &template.Spec); err != nil {
		t.Fatal(err)
	}
	poddefaults.Set(&template.Spec)
	return template
}

func (g generator) patch(template *corev1.PodTemplateSpec, ordered bool) object {
	remove := func() object { return object{"$patch": "delete"} }
	patch := g.some("hostPID", g.oneOf(nil, true, false), "runtimeClassName", "nvidia", "terminationGracePeriodSeconds", g.oneOf(nil, 5),
		"serviceAccountName", "robot", "securityContext", object{"$patch": "replace", "fsGroup": 7},
		"imagePullSecrets", g.items("name", "s", func() object { return g.oneOf(object{}, remove()).(object) }),
		"volumes", g.items("name", "v", func() object {
			return g.oneOf(g.volume(), remove(), object{"$retainKeys": []string{"name", "secret"}, "secret": object{"secretName": "c"}}).(object)
		}))
	for i, containers := range [][]corev1.Container{template.Spec.InitContainers, template.Spec.Containers} {
		items := []object{}
		for _, n := range g.Perm(len(containers))[:g.IntN(len(containers)+1)] {
			c := g.fields(remove)
			c["name"] = containers[n].Name
			if env, _ := c["env"].([]object); ordered {
				order := []object{}
				for _, v := range env {
					if v["$patch"] == nil {
						order = append(order, object{"name": v["name"]})
					}
				}
				if len(order) > 0 {
					c["$setElementOrder/env"] = order
				}
			}
			items = append(items, c)
		}
		patch[[]string{"initContainers", "containers"}[i]] = items
	}
	return patch
}
