package overridecheck

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/poddefaults"
	"github.com/picketd/picket/internal/spec/protect"
)

var nodes = []*corev1.Node{
	{ObjectMeta: metav1.ObjectMeta{Name: "canary", Labels: map[string]string{"canary": "true", "role": "web", corev1.LabelArchStable: "amd64"}}},
	{ObjectMeta: metav1.ObjectMeta{Name: "db", Labels: map[string]string{"role": "db", "rack": "a", corev1.LabelArchStable: "amd64"}, Annotations: map[string]string{"uplink": "eth1"}}},
	{
		ObjectMeta: metav1.ObjectMeta{Name: "tainted", Labels: map[string]string{"role": "gpu", corev1.LabelArchStable: "amd64"}},
		Spec:       corev1.NodeSpec{Taints: []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}}},
	},
}

// daemonSet has a canary wave, and an override for each "SELECTOR IMAGE".
func daemonSet(image, fromNode string, entries ...string) *appsv1.DaemonSet {
	ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{protect.Waves: "canary=true"}}}
	ds.Spec.Template.Spec.Containers = []corev1.Container{{Name: "web", Image: image}}
	poddefaults.Set(&ds.Spec.Template.Spec)
	annotations := map[string]string{}
	if fromNode != "" {
		annotations[overrides.AnnotationFromNode] = fromNode
	}
	for _, entry := range entries {
		selector, image, _ := strings.Cut(entry, " ")
		annotations[overrides.Annotation] += fmt.Sprintf("- {nodes: %s, spec: {containers: [{name: web, image: %q}]}}\n", selector, image)
	}
	ds.Spec.Template.Annotations = annotations
	return ds
}

func TestWarnings(t *testing.T) {
	const untested = "the first wave (canary=true) does not test this change: none of its pods changes, only those on db;"
	base := daemonSet("web:1", "", "role=db db:1")
	tolerant, tolerantInPlace := daemonSet("web:1", "", "role=db db:2"), daemonSet("web:1", "", "role=db db:2")
	tolerant.Spec.Template.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
	tolerantInPlace.Spec = *tolerant.Spec.DeepCopy()
	tolerantInPlace.Spec.Template.Annotations[daemonset.AnnotationRestartOnPlacement] = "false"
	for name, c := range map[string]struct {
		before, after *appsv1.DaemonSet
		want          string
	}{
		"all are used":              {nil, daemonSet("web:1", "rack, uplink", "role=db db:1", "role=web web:2"), ""},
		"no match":                  {nil, daemonSet("web:1", "", "role=bd db:1"), "override 1 (role=bd) applies to no host: no host matches role=bd"},
		"other architectures":       {nil, daemonSet("web:1", "", "kubernetes.io/arch!=amd64 web:2"), ""},
		"misspelled architecture":   {nil, daemonSet("web:1", "", "kubernetes.io/arch=x86 web:2"), "no host matches kubernetes.io/arch=x86"},
		"shadowed architecture":     {nil, daemonSet("web:1", "", "role web:2", "kubernetes.io/arch!=arm64 web:3"), "an earlier override, such as 1 (role)"},
		"shadowed":                  {nil, daemonSet("web:1", "", "role=db db:1", "rack=a db:2"), "an earlier override, such as 1 (role=db)"},
		"not placed":                {nil, daemonSet("web:1", "", "role=gpu gpu:1"), "the DaemonSet does not run on any matching host"},
		"missing key":               {nil, daemonSet("web:1", "rack, row"), "no Node has the label or annotation row,"},
		"unchanged":                 {base, base, ""},
		"changed override":          {base, daemonSet("web:1", "", "role=db db:2"), untested},
		"removed override":          {base, daemonSet("web:1", ""), untested},
		"first override":            {daemonSet("web:1", ""), base, untested},
		"key that the canary lacks": {base, daemonSet("web:1", "rack", "role=db db:1"), untested},
		"canary changes too":        {base, daemonSet("web:2", "", "role=db db:2"), ""},
		"placement restarts all":    {base, tolerant, ""},
		"placement restarts none":   {base, tolerantInPlace, untested},
		"no pod changes":            {base, daemonSet("web:1", "", "role=web web:1", "rack=a db:1"), ""},
	} {
		got := Warnings(c.before, c.after, nodes)
		if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || !strings.Contains(got[0].Text, c.want)) {
			t.Errorf("%s: the warnings are %q, want %q", name, got, c.want)
		}
	}
}
