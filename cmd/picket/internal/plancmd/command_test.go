package plancmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// startDoor serves a fleet that has applied a manifest. Host a has the label role=web from its configuration, and b has it from kubectl.
// Host c has the taint busy from its configuration, and d has it from kubectl.
func startDoor(t *testing.T, applied string) *apitest.Host {
	t.Helper()
	door := apitest.Start(t)
	busy := corev1.Taint{Key: "busy", Effect: corev1.TaintEffectNoSchedule}
	for _, name := range []string{"a", "b", "c", "d"} {
		node := &corev1.Node{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name, corev1.LabelOSStable: "linux"}},
		}
		if name == "a" || name == "b" {
			node.Labels["role"] = "web"
		} else {
			node.Spec.Taints = []corev1.Taint{busy}
		}
		door.Cache.Set(apitest.Nodes, node)
	}
	door.Backend.OnWrite = func(w apitest.Write) error {
		if !w.DryRun {
			t.Errorf("a plan has changed %s", w.Name)
		}
		node := w.Object.(*corev1.Node)
		lacksLabel := node.Labels[corev1.LabelOSStable] == "" || (w.Name == "a" && node.Labels["role"] == "")
		lacksTaint := w.Name == "c" && !slices.Contains(node.Spec.Taints, busy)
		if lacksLabel || lacksTaint {
			return apierrors.NewForbidden(apitest.Nodes, w.Name, errors.New("the host sets it"))
		}
		return nil
	}
	for ref, d := range definitionsOf([]file{{Content: []byte(applied)}}) {
		object, _, err := manifest.Apply(nil, d.object)
		if err != nil {
			t.Fatal(err)
		}
		door.Cache.Set(manifest.Resources()[ref.Kind], object)
	}
	return door
}

// sent is a JSON object, as the collection sends it.
type sent map[string]any

func runPlan(t *testing.T, door *apitest.Host, group string, r sent) (p plan, err error) {
	t.Helper()
	flags := genericclioptions.NewConfigFlags(false)
	flags.KubeConfig = new(door.Kubeconfig(t, "ana", group))
	body, _ := json.Marshal(r)
	var out bytes.Buffer
	cmd := NewPlanCommand(cmdutil.NewFactory(flags), genericiooptions.IOStreams{In: bytes.NewReader(body), Out: &out})
	cmd.SetContext(t.Context())
	if err := cmd.RunE(cmd, nil); err != nil {
		return p, err
	}
	err = json.Unmarshal(out.Bytes(), &p)
	return p, err
}

func TestAPlanIsForTheHostsAsTheyWillBe(t *testing.T) {
	on := func(selector string) string {
		return strings.Replace(web, "{containers", "{nodeSelector: {"+selector+"}, containers", 1)
	}
	const restricted = "node-restriction.kubernetes.io/role"
	onWeb, onLinux := on("role: web"), on("kubernetes.io/os: linux")
	for name, c := range map[string]struct{ before, after, hosts, want string }{
		"a new daemon for a new label": {"", on("role: db"), `{"name": "a", "labels": {"role": "db"}}`, "Create; Start a"},
		"a label over that of kubectl": {onWeb, onWeb, `{"name": "b", "labels": {"role": "db"}}`, "Stop b"},
		"removed labels":               {onWeb, onWeb, `{"name": "a"}, {"name": "b"}`, "Stop a"},
		"unchanged labels":             {onWeb, onWeb, `{"name": "a", "labels": {"role": "web"}}`, ""},
		"built-in labels":              {onLinux, onLinux, `{"name": "a"}, {"name": "new"}`, "Start new"},
		"removed taints":               {web, web, `{"name": "c"}, {"name": "d"}`, "Start c"},
		"a taint that evicts":          {web, web, `{"name": "a", "taints": ["gpu=yes:NoExecute"]}`, "Stop a"},
		"a taint that does not evict":  {web, web, `{"name": "a", "taints": ["gpu:NoSchedule"]}`, ""},
		"a tainted new host":           {web, web, `{"name": "new", "taints": ["gpu:NoSchedule"]}`, ""},
		"a label that is ignored":      {"", on(restricted + ": db"), `{"name": "a", "labels": {"` + restricted + `": "db"}}`, "Create; Start"},
		"a label that moves with the selector": {
			onWeb, on("role: www"), `{"name": "a", "labels": {"role": "www"}}`, "Change; Stop b; Detour a; Restart a",
		},
		"a removed taint, and a selector in its place": {
			web, onWeb, `{"name": "c"}`, "Change; Detour c; Restart a b",
		},
		"a new host, and a selector that excludes it": {
			web, onWeb, `{"name": "new"}`, "Change; Detour new; Restart a b",
		},
		"a further label with the selector": {
			onWeb, on("tier: www"), `{"name": "a", "labels": {"role": "web", "tier": "www"}}`, "Change; Stop b; Restart a",
		},
		"a taint that evicts, with its toleration": {
			web, strings.Replace(web, "{containers", "{tolerations: [{key: gpu, operator: Exists}], containers", 1),
			`{"name": "a", "taints": ["gpu=yes:NoExecute"]}`, "Change; Detour a; Restart a b",
		},
		"an update and a new taint": {
			web, strings.Replace(web, "web:1", "web:2", 1), `{"name": "a", "taints": ["gpu:NoSchedule"]}`, "Change; NoRestart a; Restart b",
		},
		"an update and a new host": {
			onWeb, strings.Replace(onWeb, "web:1", "web:2", 1), `{"name": "new", "labels": {"role": "web"}}`, "Change; Start new; Restart a b",
		},
	} {
		p, err := runPlan(t, startDoor(t, c.before), "picket:admins", sent{
			"before": []sent{{"content": []byte(c.before)}}, "after": []sent{{"content": []byte(c.after)}},
			"hosts": json.RawMessage("[" + c.hosts + "]"),
		})
		if got := actionsAndHosts(p); err != nil || got != c.want {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}

func actionsAndHosts(p plan) string {
	var steps []string
	for _, s := range p.Steps {
		steps = append(steps, strings.Join(append([]string{s.Action}, s.Hosts...), " "))
	}
	return strings.Join(steps, "; ")
}

// Host c has kept a pod of an earlier revision.
func TestAPlanKnowsThePodsOnTaintedHosts(t *testing.T) {
	updated := strings.Replace(web, "web:1", "web:2", 1)
	narrowed := strings.Replace(web, "{containers", "{nodeSelector: {role: web}, containers", 1)
	for name, c := range map[string]struct{ after, hosts, want string }{
		"nothing changes":             {web, "", ""},
		"an update":                   {updated, "", "Change; NoRestart c; Restart a b"},
		"the taint is removed":        {web, `{"name": "c"}`, "Restart c"},
		"an update without the taint": {updated, `{"name": "c"}`, "Change; Restart a b c"},
		"a selector excludes it":      {narrowed, "", "Change; Stop c; Restart a b"},
	} {
		door := startDoor(t, web)
		resource := manifest.Resources()[manifest.KindDaemonSet]
		ds := door.Cache.List(resource, "", nil, nil)[0].(*appsv1.DaemonSet).DeepCopy()
		ds.Status.NumberMisscheduled = 1
		door.Cache.Set(resource, ds)
		door.Backend.OnWhy = func(types.NamespacedName) (*whyinfo.Why, error) {
			return &whyinfo.Why{Hosts: []whyinfo.Host{{Host: "c", Pod: "web-c", State: reasons.Available}}}, nil
		}
		p, err := runPlan(t, door, "picket:admins", sent{
			"before": []sent{{"content": []byte(web)}}, "after": []sent{{"content": []byte(c.after)}}, "hosts": json.RawMessage("[" + c.hosts + "]"),
		})
		if got := actionsAndHosts(p); err != nil || got != c.want {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}

func TestAPlanDoesNotGuessAboutHosts(t *testing.T) {
	door := startDoor(t, web)
	for _, c := range []struct{ group, hosts, want string }{
		{"picket:admins", `[{"name": "a", "taints": ["gpu"]}]`, `node.taints of a: taint "gpu" is not key=value:Effect`},
		{"picket:admins", `[{"labels": {}}]`, "hosts[0].name"},
		{"picket:viewers", `[{"name": "b"}]`, "forbidden"},
	} {
		_, err := runPlan(t, door, c.group, sent{"hosts": json.RawMessage(c.hosts)})
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got the error %v, want %q", c.hosts, err, c.want)
		}
	}
}

func TestAPlanShowsOnlyTheConfigMapsOfAFileThatAllowsIt(t *testing.T) {
	before := web + login + strings.Replace(conf, "{name: conf}", "{name: conf, annotations: {checksum: hunter}}", 1)
	after := strings.NewReplacer("green", "red", "hunter", "hunter2", "web:1", "web:2").Replace(before)
	files := func(text, kinds string) (list []sent) {
		for kind := range strings.FieldsSeq(kinds) {
			list = append(list, sent{"name": kind, "content": []byte(text), "confidential": kind != "plain", "showConfigMaps": kind == "template"})
		}
		return list
	}
	for _, c := range []struct {
		before, after string
		isShown       bool
	}{
		{"template", "template", true},
		{"plain", "template", true},
		{"template", "plain", true},
		{"", "template", true},
		{"vaulted", "template", false},
		{"template", "vaulted", false},
		{"vaulted template", "template", false},
	} {
		p, err := runPlan(t, startDoor(t, before), "picket:admins", sent{"before": files(before, c.before), "after": files(after, c.after)})
		got := fmt.Sprint(p)
		for _, value := range []string{"green", "color: red"} {
			if err != nil || strings.Contains(got, value) != c.isShown {
				t.Errorf("%+v: %q, %v in:\n%s", c, value, err, got)
			}
		}
		for _, value := range []string{"hunter", "aHVudGVy", "web:1", "web:2", "last-applied"} {
			if strings.Contains(got, value) {
				t.Errorf("%+v: %q is in:\n%s", c, value, got)
			}
		}
	}
}

func TestAPlanShowsTheDaemonSetsOfAFileThatAllowsIt(t *testing.T) {
	before := web + login + conf
	after := strings.NewReplacer("hunter", "hunter2", "web:1", "web:2").Replace(before)
	files := func(text string) []sent {
		return []sent{{"name": "web.yaml", "content": []byte(text), "confidential": true, "showDaemonSets": true}}
	}
	p, err := runPlan(t, startDoor(t, before), "picket:admins", sent{"before": files(before), "after": files(after)})
	got := fmt.Sprint(p)
	if err != nil || !strings.Contains(got, "image: web:1") || !strings.Contains(got, "image: web:2") {
		t.Errorf("the images are missing: %v in:\n%s", err, got)
	}
	if strings.Contains(got, "hunter") || strings.Contains(got, "aHVudGVy") {
		t.Errorf("the password is in:\n%s", got)
	}
}

// Teams have allowed the diffs of templates for their ConfigMaps, and put vaulted passwords into the DaemonSets of the same templates.
func TestAPlanShowsNoCredentialOfADaemonSet(t *testing.T) {
	const template = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {checksum/login: PASSWORD}}
    spec:
      containers:
      - name: web
        image: web:1
        command: [sh, -c, "exec web --url=https://app:PASSWORD@backend"]
        args: [--level=LEVEL, --api-key=PASSWORD, --password, PASSWORD, --snmp.community=PASSWORD, "--hook=https://chat/T0/PASSWORD"]
        livenessProbe: {exec: {command: [redis-cli, -a, PASSWORD, ping]}}
        startupProbe: {exec: {command: [mysqladmin, -pPASSWORD, ping]}}
        env: [{name: LICENSE, value: PASSWORD}]
        readinessProbe: {httpGet: {port: 80, path: "/ready?k=PASSWORD", httpHeaders: [{name: X-Login, value: PASSWORD}]}}
`
	before := strings.NewReplacer("PASSWORD", "hunter1", "LEVEL", "info").Replace(template)
	after := strings.NewReplacer("PASSWORD", "hunter2", "LEVEL", "debug").Replace(template)
	files := func(text string) []sent {
		return []sent{{"name": "web.yaml", "content": []byte(text), "confidential": true, "showDaemonSets": true}}
	}
	p, err := runPlan(t, startDoor(t, before), "picket:admins", sent{"before": files(before), "after": files(after)})
	if err != nil {
		t.Fatal(err)
	}

	got := fmt.Sprint(p)
	for _, want := range []string{"--level=info", "--level=debug", "name: LICENSE", "value: '*** (after)'"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing in:\n%s", want, got)
		}
	}
	if strings.Contains(got, "hunter") {
		t.Errorf("the password is in:\n%s", got)
	}
}
