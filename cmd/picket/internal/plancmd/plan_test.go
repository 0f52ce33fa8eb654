package plancmd

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
)

const (
	web = `---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, annotations: {note: a}}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "web:1", envFrom: [{configMapRef: {name: conf}}, {secretRef: {name: login}}]}]}
`
	conf      = "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: conf}\ndata: {color: green}\n"
	login     = "---\napiVersion: v1\nkind: Secret\nmetadata: {name: login}\nstringData: {password: hunter}\n"
	protected = "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: picket-defaults, namespace: kube-system}\ndata: {protect: 'true'}\n"
)

// planOf returns the plan for a fleet of the hosts a, b and c, which has applied the file before.
func planOf(t *testing.T, before, after file, prunes bool) plan {
	t.Helper()
	return planOfChange(t, change{before: definitionsOf([]file{before}), after: definitionsOf([]file{after}), prunes: prunes})
}

func planOfChange(t *testing.T, c change) plan {
	t.Helper()
	f := &fleet{objects: map[manifest.Ref]manifest.Object{}}
	for _, name := range []string{"a", "b", "c"} {
		f.nodes = append(f.nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"host": name}}})
	}
	for ref, d := range c.before {
		var err error
		if f.objects[ref], _, err = manifest.Apply(nil, d.object); err != nil {
			t.Fatal(err)
		}
	}
	p, err := newPlan(c, f)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestProtectionBeforeTheChange(t *testing.T) {
	unprotected := strings.Replace(protected, "'true'", "'false'", 1)
	red := strings.Replace(conf, "green", "red", 1)

	for name, c := range map[string]struct{ before, after, want string }{
		"no defaults":              {web + conf, web + red, "Change Protect Restart"},
		"a protected fleet":        {web + conf + protected, web + red + protected, "Change Restart"},
		"an unchanged file":        {web + conf + unprotected, web + red + unprotected, "Change Protect Restart"},
		"a file that turns it off": {web + conf, web + red + unprotected, "Change Create NoRestart"},
	} {
		before := definitionsOf([]file{{Content: []byte(c.before)}})
		after := definitionsOf([]file{{Content: []byte(c.after)}})

		var got []string
		for _, s := range planOfChange(t, change{before: before, after: after, protects: true}).Steps {
			got = append(got, s.Action)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestEffectsOfAChange(t *testing.T) {
	inWaves := strings.Replace(web, "note: a", "picket.io/waves: host=b, picket.io/wave-soak: 1m", 1)
	for name, c := range map[string]struct {
		before, from, to string
		prunes           bool
		want             string
	}{
		"a comment":               {web, "template:", "template: # new", false, ""},
		"an annotation":           {web, "note: a", "note: b", false, "Change"},
		"an image":                {web, "web:1", "web:2", false, "Change Restart a b c"},
		"an image in waves":       {inWaves, "web:1", "web:2", false, "Change Restart a b c canary=b 60s"},
		"fewer hosts":             {web, "{containers", "{nodeSelector: {host: a}, containers", false, "Change Stop b c Restart a"},
		"a selector":              {web, "app: web", "app: other", false, "Refuse"},
		"a new daemon":            {conf, conf, conf + web, false, "Create Start a b c"},
		"a ConfigMap":             {web + conf, "green", "red", false, "Change NoRestart"},
		"a protected Secret":      {web + login + protected, "hunter", "angler", false, "Change Restart a b c 120s"},
		"an exemption":            {web + protected, "note: a", "picket.io/protect: 'false'", false, "Change Unprotect"},
		"the end of protection":   {web + protected, "'true'", "'false'", false, "Change Unprotect Unprotect"},
		"a removal":               {web, web, "", false, "Leave"},
		"a removal with pruning":  {web + conf, web + conf, "", true, "Prune Prune"},
		"a removal of a used one": {web + conf, conf, "", true, "Leave"},
	} {
		var got []string
		after := strings.ReplaceAll(c.before, c.from, c.to)
		for _, s := range planOf(t, file{Content: []byte(c.before)}, file{Content: []byte(after)}, c.prunes).Steps {
			got = append(append(got, s.Action), s.Hosts...)
			for _, host := range s.Canaries {
				got = append(got, "canary="+host)
			}
			if s.ExpectedSeconds > 0 {
				got = append(got, fmt.Sprint(s.ExpectedSeconds, "s"))
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// The door's file changes from web:1 to web:2. The fleet runs web:0 after a rollback or a change by hand.
func TestADoorThatCatchesUpPlansNothing(t *testing.T) {
	definitions := func(image string) map[manifest.Ref]definition {
		return definitionsOf([]file{{Name: "web.yaml", Content: []byte(strings.Replace(web, "web:1", image, 1))}})
	}
	const changed = "will be changed by web.yaml"
	for name, c := range map[string]struct{ applied, manager, want string }{
		"another door has applied the version": {"web:2", "file:/etc/picket/manifests.d/web.yaml", ""},
		"a user has applied the version":       {"web:2", "kubectl-client-side-apply", changed},
		"this door has applied the last one":   {"web:1", "file:/etc/picket/manifests.d/web.yaml", changed},
		"a user has applied a third one":       {"web:3", "kubectl-client-side-apply", changed + ", unless the fleet has had this version from another door and has replaced it"},
	} {
		f := &fleet{objects: map[manifest.Ref]manifest.Object{}}
		for ref, d := range definitions(c.applied) {
			applied, _, err := manifest.Apply(nil, d.object)
			if err != nil {
				t.Fatal(err)
			}
			fields := metav1.NewFieldsV1(`{"f:metadata":{"f:annotations":{"f:kubectl.kubernetes.io/last-applied-configuration":{}}}}`)
			applied.SetManagedFields([]metav1.ManagedFieldsEntry{{Manager: c.manager, Operation: metav1.ManagedFieldsOperationUpdate, FieldsV1: fields}})
			applied.(*appsv1.DaemonSet).Spec.Template.Spec.Containers[0].Image = "web:0"
			f.objects[ref] = applied
		}
		p, err := newPlan(change{before: definitions("web:1"), after: definitions("web:2")}, f)
		got := ""
		if len(p.Steps) > 0 {
			got = p.Steps[0].Message
		}
		if err != nil || got != c.want {
			t.Errorf("%s: got %q and the error %v, want %q", name, got, err, c.want)
		}
	}
}

func TestAPlanHasNoConfidentialValue(t *testing.T) {
	for name, c := range map[string]struct {
		text, value   string
		before, after bool // the file is confidential
		want          string
	}{
		"a Secret":                  {login, "hunter", false, false, "password: '*** (after)'"},
		"a vaulted file":            {web, "web:1", false, true, "image: '*** (after)'"},
		"a file that was vaulted":   {conf, "green", true, false, "color: '*** (before)'"},
		"an error that would quote": {strings.ReplaceAll(web, "app: web", "app: hidden"), "hidden", true, true, "refused"},
	} {
		changed := strings.ReplaceAll(c.text, c.value, c.value+"2")
		got := fmt.Sprint(planOf(t, file{Content: []byte(c.text), Confidential: c.before}, file{Content: []byte(changed), Confidential: c.after}, false))
		leaks := strings.Contains(got, c.value) || strings.Contains(got, base64.StdEncoding.EncodeToString([]byte(c.value)))
		if leaks || !strings.Contains(got, c.want) {
			t.Errorf("%s: want %q, and not %q:\n%s", name, c.want, c.value, got)
		}
	}
}
