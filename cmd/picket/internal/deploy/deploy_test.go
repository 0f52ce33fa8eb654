package deploy

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/diff"
	"k8s.io/cli-runtime/pkg/genericclioptions"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/cmd/picket/internal/convert"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// settings are the keys that the edits add to a service, change and remove. Each has its possible values.
var settings = map[string][]string{
	"command":     {"run", "run --token ${JOIN_TOKEN}", "[a, b, c]"},
	"environment": {"[A=1, B=2]", "[B=3, C=4]", "[JOIN_TOKEN]", "['A={{.Node.Hostname}}']"},
	"env_file":    {"app.env", "[app.env, .env]"},
	"volumes":     {"['./a.conf:/a.conf:ro']", "['./conf:/a.conf:ro']", "['data:/a.conf', './conf:/etc/conf:ro']", "['/var/log:/etc/conf:ro']"},
	"ports":       {"['80:80']", "['53:53', '53:53/udp']", "['53:53/udp', '81:80']"},
	"healthcheck": {"{test: check}", "{test: [CMD, check], interval: 15m, retries: 5}"},
	"secrets":     {"[password]"},
	"devices":     {"[/dev/net/tun]"},
	"tmpfs":       {"/run", "[/tmp, /run]"},
	"labels":      {"{a: b}", "{a: 'not a label'}"},
	"mem_limit":   {"64m"},
	"user":        {"'1:2'", "'3'"},
	"extra_hosts": {"['a:192.0.2.1']", "['b:192.0.2.1', 'c:192.0.2.2']"},
	"deploy":      {"{placement: {constraints: [node.labels.a == b]}}", "{placement: {constraints: [node.labels.a != b]}}"},
}

// contents are the possible contents of the project's other files. 300 kB do not fit into the annotation of kubectl apply.
var contents = map[string][]string{
	".env":       {"JOIN_TOKEN=first-token\nOTHER=1", "JOIN_TOKEN=second-token"},
	"app.env":    {"LEVEL=1\nOLD_TOKEN=revoked", "LEVEL=2", "# none", "LEVEL=\nLARGE=" + strings.Repeat("e", 300_000)},
	"a.conf":     {"a", "b", "\xff binary", strings.Repeat("# comment\n", 30_000)},
	"conf/first": {"1", "2"},
	"conf/sub/b": {"", "b"},
}

// editedProject is a compose project in a directory.
type editedProject struct {
	t        *testing.T
	random   *rand.Rand
	dir      string
	services map[string]map[string]string
}

func (p *editedProject) oneOf(values []string) string { return values[p.random.IntN(len(values))] }

func (p *editedProject) write(name, text string) {
	path := filepath.Join(p.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		p.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		p.t.Fatal(err)
	}
}

func (p *editedProject) edit() {
	name, key := p.oneOf([]string{"a", "a", "b"}), p.oneOf(slices.Sorted(maps.Keys(settings)))
	file := p.oneOf(slices.Sorted(maps.Keys(contents)))
	switch choice := p.random.IntN(10); {
	case p.services[name] == nil:
		p.services[name] = map[string]string{"env_file": "app.env"}
	case choice == 0 && name == "b":
		delete(p.services, name)
	case choice < 3:
		delete(p.services[name], key)
	case choice < 6:
		p.write(file, p.oneOf(contents[file]))
	default:
		p.services[name][key] = p.oneOf(settings[key])
	}
	text := "name: edited\nvolumes: {data: }\nsecrets: {password: {file: conf/first}}\nservices:\n"
	for name, keys := range p.services {
		text += "  " + name + ":\n    image: daemon:1\n"
		for key, value := range keys {
			text += "    " + key + ": " + value + "\n"
		}
	}
	p.write("compose.yaml", text)
}

// deployTo deploys the project, prunes, and returns the objects of the namespace without the fields that identify them.
func (p *editedProject) deployTo(connection Connection, namespace string) map[string]any {
	ctx := p.t.Context()
	check := func(err error) {
		if err != nil {
			p.t.Fatalf("%v\n%v", err, p.services)
		}
	}
	r, err := convert.Compose(ctx, []string{p.dir}, nil, convert.Options{Namespace: namespace})
	check(err)
	d, err := Prepare(ctx, connection, Input{Objects: r.Checked.File.Objects, DaemonSets: r.DaemonSets})
	check(err)
	check(d.Write(ctx, func(Change) error { return nil }))
	removed, err := d.FindRemoved(ctx)
	check(err)
	for _, object := range removed { // no host runs a pod
		check(d.Delete(ctx, object.Object))
	}
	again, err := Prepare(ctx, connection, d.Input)
	check(err)
	if i := slices.IndexFunc(again.Changes, func(c Change) bool { return c.Differs }); i >= 0 {
		p.t.Errorf("a second deployment changes an object: %.2000s", diff.Diff(again.Changes[i].Before, again.Changes[i].After))
	}
	objects := map[string]any{}
	for _, kind := range kinds {
		list, err := d.fleet.resource(kind).List(ctx, metav1.ListOptions{})
		check(err)
		for _, object := range list.Items {
			unstructured.RemoveNestedField(object.Object, "metadata", "annotations", corev1.LastAppliedConfigAnnotation)
			unstructured.RemoveNestedField(object.Object, "metadata", "annotations", "deprecated.daemonset.template.generation")
			name := kind + "/" + object.GetName()
			object.Object["metadata"] = fmt.Sprint(object.GetLabels(), object.GetAnnotations())
			objects[name] = object.Object
		}
	}
	return objects
}

func TestEachDeploymentEqualsAFirstDeployment(t *testing.T) {
	host := apitest.StartFleet(t, []pki.Host{{Node: "host-01", Door: true}}).Host("host-01")
	connection := genericclioptions.NewConfigFlags(false)
	connection.KubeConfig = new(host.Kubeconfig(t, "alice", apitest.Admins))
	newNamespace := func(name string) string {
		host.Cache.Set(apitest.Namespaces, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
		return name
	}
	sequences := 1
	if longtest.Soak() {
		sequences = 30
	}
	for seed := range sequences {
		p := &editedProject{t, rand.New(rand.NewPCG(uint64(seed), 0)), t.TempDir(), map[string]map[string]string{"a": {}}}
		for name, texts := range contents {
			p.write(name, texts[0])
		}
		edited := newNamespace(fmt.Sprint("edited-", seed))
		for step := range 8 {
			for range 8 {
				p.edit()
			}
			got, want := p.deployTo(connection, edited), p.deployTo(connection, newNamespace(fmt.Sprint("first-", seed, "-", step)))
			if !reflect.DeepEqual(got, want) || want[manifest.KindDaemonSet+"/a"] == nil {
				t.Fatalf("seed %d, deployment %d of %v (-first +again):\n%.3000s", seed, step+1, p.services, diff.Diff(want, got))
			}
		}
	}
}
