package workload

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/filemerge"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// patchedTemplates have what makes kubectl send $retainKeys, $setElementOrder, $deleteFromPrimitiveList, $patch: delete and null.
// Its undo sends $patch: replace.
var patchedTemplates = []string{
	`spec: {containers: [{name: web, image: web:1}]}`,
	`spec: {containers: [{name: web, image: web:1}], volumes: [{name: other, emptyDir: {}}]}`,
	`spec: {containers: [{name: web, image: web:1}], volumes: [{name: data, hostPath: {path: /typo, type: Directory}}]}`,
	`spec: {containers: [{name: web, image: web:1}], volumes: [{name: data, emptyDir: {}}]}`,
	`{metadata: {finalizers: [example.com/a, example.com/b]}, spec: {containers: [{name: web, image: web:1}, {name: side, image: side:1,
  env: [{name: A, value: a}, {name: B, value: b}], ports: [{containerPort: 80}, {containerPort: 81}], resources: {limits: {cpu: 1, memory: 1Gi}}}]}}`,
	`{metadata: {finalizers: [example.com/b]}, spec: {containers: [{name: web, image: web:1}, {name: side, image: side:1,
  env: [{name: B, value: b}], ports: [{containerPort: 81}], resources: {limits: {memory: 1Gi}}}]}}`,
}

// patchedManifest returns a DaemonSet that selects no host, as kubectl sends it.
func patchedManifest(t *testing.T, template string) (sent *appsv1.DaemonSet, text []byte) {
	pod := agenttest.JSONMap{"metadata": map[string]any{}}
	agenttest.MustSucceed(t, yaml.Unmarshal([]byte(template), &pod))
	labels := agenttest.JSONMap{"app": "web"}
	pod["metadata"].(map[string]any)["labels"], pod["spec"].(map[string]any)["nodeSelector"] = labels, agenttest.JSONMap{"no": "host"}
	metadata := agenttest.JSONMap{"name": "web", "namespace": "default"}
	doc := agenttest.JSONMap{"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata, "spec": agenttest.JSONMap{"selector": agenttest.JSONMap{"matchLabels": labels}, "template": pod}}
	last, err := json.Marshal(doc)
	agenttest.MustSucceed(t, err)
	metadata["annotations"] = agenttest.JSONMap{corev1.LastAppliedConfigAnnotation: string(last) + "\n"}
	text, err = json.Marshal(doc)
	agenttest.MustSucceed(t, err)
	agenttest.MustSucceed(t, json.Unmarshal(text, &sent))
	return sent, text
}

// kubectl and manifest files compute their deletions from the failed manifest, but apply them to the restored template.
func TestEveryPatchDirectiveAppliesToARestoredTemplate(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 0, func(t *testing.T, f *agenttest.Fleet) {
		m := agenttest.NewModelFleet(f)
		door := m.Prepare(agenttest.ModelHostName(0), true)
		m.Hosts = append(m.Hosts, door)
		door.Boot()
		m.Connect(door.Backend())
		sets := m.Client.AppsV1().DaemonSets("default")
		apply := func(template string) (*appsv1.DaemonSet, error) {
			defer time.Sleep(time.Second)
			_, text := patchedManifest(t, template)
			live := m.Stored("DaemonSet/web")
			patch := m.ThreeWayPatch(live, []byte(live.GetAnnotations()[corev1.LastAppliedConfigAnnotation]), text)
			return sets.Patch(t.Context(), "web", types.StrategicMergePatchType, patch, metav1.PatchOptions{FieldValidation: metav1.FieldValidationStrict})
		}
		first, _ := patchedManifest(t, patchedTemplates[0])
		time.Sleep(time.Minute)
		_, err := sets.Create(t.Context(), first, metav1.CreateOptions{})
		m.Must(err)

		try := func(good, failed, corrected int) {
			for _, i := range []int{good, failed} {
				_, err := apply(patchedTemplates[i])
				m.Must(err)
			}
			m.Undo("")
			time.Sleep(time.Second)
			want, _ := patchedManifest(t, patchedTemplates[corrected])
			byFile, _, fileErr := filemerge.Apply(m.Stored("DaemonSet/web").(*appsv1.DaemonSet), want.DeepCopy(), "file:web.yaml")
			byKubectl, kubectlErr := apply(patchedTemplates[corrected])
			name := fmt.Sprintf("template %d after the return from %d to %d", corrected, failed, good)
			if fileErr != nil || kubectlErr != nil {
				t.Fatalf("%s: a file gets %v, and kubectl %v", name, fileErr, kubectlErr)
			}
			manifest.Default(want)
			for client, got := range map[string]*appsv1.DaemonSet{"a file": byFile.(*appsv1.DaemonSet), "kubectl": byKubectl} {
				if !apiequality.Semantic.DeepEqual(got.Spec.Template.Spec, want.Spec.Template.Spec) {
					t.Errorf("%s: %s stores\n%s\nwant\n%s", name, client, m.Encode(got.Spec.Template), m.Encode(want.Spec.Template))
				}
			}
		}
		for good := range patchedTemplates {
			for failed := range patchedTemplates {
				for corrected := range patchedTemplates {
					if good != failed {
						try(good, failed, corrected)
					}
				}
			}
		}
	})
}
