package unchanged

import (
	"maps"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

const (
	gpu      = `picket.io/overrides: "[{nodes: gpu, spec: {hostPID: true}}]"`
	db       = `picket.io/overrides: "[{nodes: db, spec: {hostIPC: true}}]"`
	both     = `picket.io/overrides: "[{nodes: db, spec: {hostIPC: true}}, {nodes: gpu, spec: {hostPID: true}}]"`
	rack     = `picket.io/from-node: rack`
	ownRack  = `own: rack` // stands for a template with the label rack=r1 and no annotations
	optIn    = `picket.io/restart-on-placement: "false"`
	selector = `nodeSelector: {rack: r1}`
	affinity = `affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: gpu, operator: Exists}]}]}}}`
	readsRev = `initContainers: [{name: i, image: i, env: [{name: R, valueFrom: {fieldRef: {fieldPath: "metadata.labels['controller-revision-hash']"}}}]}]`
	zone     = corev1.LabelTopologyZone
)

// template has the annotations and the further fields of a pod template, as YAML.
type template struct{ annotations, spec string }

func (c template) revision(t *testing.T) (*appsv1.DaemonSet, *appsv1.ControllerRevision) {
	t.Helper()
	ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default"}}
	text := "{metadata: {annotations: {" + c.annotations + "}}, spec: {containers: [{name: web, image: web}], " + c.spec + "}}"
	if err := yaml.UnmarshalStrict([]byte(text), &ds.Spec.Template); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(c.annotations, ownRack) {
		ds.Spec.Template.Labels, ds.Spec.Template.Annotations = map[string]string{"rack": "r1"}, nil
	}
	manifest.Default(ds)
	return ds, daemonset.NextHistory(nil, ds, nil)[0]
}

// compare creates a pod of one template on a GPU host in rack r1, applies change to both, and compares the pod with another template.
func compare(t *testing.T, from, to template, change func(*corev1.Pod, *corev1.Node)) (running, next *corev1.Pod) {
	t.Helper()
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "host-01", Labels: map[string]string{"gpu": "", "rack": "r1"}}}
	ds, before := from.revision(t)
	running, err := daemonset.NewPod(ds, before, node, 7)
	if err != nil {
		t.Fatal(err)
	}
	manifest.DefaultPod(running)
	if change != nil {
		change(running, node)
	}
	ds, after := to.revision(t)
	if next, err = Next(ds, before, after, running, node); err != nil {
		t.Fatal(err)
	}
	return running, next
}

func TestNext(t *testing.T) {
	label := func(key, value string) func(*corev1.Pod, *corev1.Node) {
		return func(_ *corev1.Pod, n *corev1.Node) { n.Labels[key] = value }
	}
	debug := func(p *corev1.Pod, _ *corev1.Node) {
		p.Labels["debug"], p.Spec.EphemeralContainers = "true", []corev1.EphemeralContainer{{}}
	}
	for name, c := range map[string]struct {
		from, to template
		change   func(*corev1.Pod, *corev1.Node)
		kept     bool
	}{
		"the first override is for others":     {to: template{annotations: db}, kept: true},
		"the first override is for this host":  {to: template{annotations: gpu}},
		"the last override was for others":     {from: template{annotations: db}, kept: true},
		"the last override was for this host":  {from: template{annotations: gpu}},
		"an override is inserted":              {from: template{annotations: gpu}, to: template{annotations: both}, kept: true},
		"the override moves to the template":   {from: template{annotations: gpu}, to: template{spec: "hostPID: true"}, kept: true},
		"the template changes":                 {from: template{annotations: db}, to: template{db, "hostPID: true"}},
		"rollout restart":                      {from: template{annotations: db}, to: template{annotations: db + ", kubectl.kubernetes.io/restartedAt: now"}},
		"an annotation is removed":             {from: template{annotations: db + ", a: b"}, to: template{annotations: db}},
		"another override matches now":         {from: template{annotations: both}, to: template{annotations: both + ", " + optIn}, change: label("db", "")},
		"a user has debugged the pod":          {to: template{annotations: db}, change: debug, kept: true},
		"a label is copied":                    {to: template{annotations: rack}},
		"a label is no longer copied":          {from: template{annotations: rack}},
		"a missing label is copied":            {to: template{annotations: "picket.io/from-node: row"}, kept: true},
		"a copied label is the same":           {from: template{annotations: rack}, to: template{annotations: rack + ", " + db}, kept: true},
		"a copied label has changed":           {from: template{annotations: rack}, to: template{annotations: rack + ", " + db}, change: label("rack", "r2")},
		"the pod lacks the zone":               {to: template{annotations: db}, change: label(zone, "a"), kept: true},
		"the pod lacks the zone, and needs it": {to: template{annotations: "picket.io/from-node: " + zone}, change: label(zone, "a")},
		"a variable has the revision":          {from: template{spec: readsRev}, to: template{db, readsRev}},
		"a selector, by default":               {to: template{spec: selector}},
		"an affinity, by default":              {to: template{spec: affinity}},
		"an affinity, with overrides":          {from: template{annotations: db}, to: template{db, affinity}},
		"a selector and the annotation":        {to: template{optIn, selector}, kept: true},
		"an affinity and the annotation":       {to: template{optIn, affinity}, kept: true},
		"a toleration and the annotation":      {to: template{optIn, "tolerations: [{operator: Exists}]"}, kept: true},
		"the undo of both":                     {from: template{optIn, selector}, kept: true},
		"more than placement":                  {to: template{optIn, selector + ", hostPID: true"}},
	} {
		if _, next := compare(t, c.from, c.to, c.change); (next != nil) != c.kept {
			t.Errorf("%s: kept is %t", name, !c.kept)
		}
	}
}

func TestRelabeled(t *testing.T) {
	running, next := compare(t, template{annotations: gpu}, template{both + ", " + optIn, selector}, func(p *corev1.Pod, _ *corev1.Node) {
		p.Labels["debug"] = "true"
	})
	p := Relabeled(running, next)
	next.Labels["debug"] = "true"
	if !maps.Equal(p.Labels, next.Labels) || !maps.Equal(p.Annotations, next.Annotations) || daemonset.OriginOf(p).Override != 2 {
		t.Errorf("labels %v, annotations %v", p.Labels, p.Annotations)
	}
	if p.UID != running.UID || p.Spec.NodeSelector["rack"] != "r1" || p.Generation != 2 || daemonset.OriginOf(running).Override != 1 {
		t.Errorf("%+v", p)
	}
}

func TestRelabeledUpdatesTheCopiedValues(t *testing.T) {
	for _, c := range []struct{ from, to, want string }{{ownRack, rack, `{"labels":{"rack":"r1"}}`}, {rack, ownRack, ""}} {
		running, next := compare(t, template{annotations: c.from}, template{annotations: c.to}, func(_ *corev1.Pod, n *corev1.Node) {
			n.Labels[zone] = "a" // which the pod lacks
		})
		if next == nil {
			t.Fatalf("to %s: the pod is not kept", c.to)
		}
		if got := daemonset.OriginOf(Relabeled(running, next)).Copied; got != c.want {
			t.Errorf("to %s: got %q, want %q", c.to, got, c.want)
		}
	}
}
