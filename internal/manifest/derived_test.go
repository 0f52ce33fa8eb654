package manifest

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

const (
	secretHead  = "apiVersion: v1\nkind: Secret\nmetadata: {name: s}\n"
	serviceHead = "apiVersion: v1\nkind: Service\nmetadata: {name: s}\nspec:\n  selector: {app: web}\n"
)

func TestAFileMeansTheSameAfterAnyOther(t *testing.T) {
	const pod, container = "      ", "        "
	for head, tails := range map[string][]string{
		webYAML: {
			"",
			pod + "serviceAccountName: a", pod + "serviceAccount: b", pod + "serviceAccount: c", pod + `serviceAccountName: ""`,
			pod + "serviceAccountName:", pod + "serviceAccountName: a\n" + pod + "serviceAccount: b",
			pod + "initContainers: [{name: i, image: i}]", pod + `initContainers: [{name: i, image: "i:1"}]`,
			pod + "initContainers: [{name: i, image: i, imagePullPolicy: Never}]",
			pod + "volumes: [{name: v}]", pod + "volumes: [{name: v, hostPath: {path: /a}}]", pod + "volumes: [{name: v, configMap: {name: a}}]",
			pod + "volumes: [{name: v, image: {reference: i}}]", pod + `volumes: [{name: v, image: {reference: "i:1"}}]`,
			container + "ports: [{containerPort: 53}]\n" + pod + "hostNetwork: true",
			container + "ports: [{containerPort: 53, protocol: UDP}, {containerPort: 53}]",
			container + "resources: {limits: {cpu: 1}}", container + "resources: {limits: {cpu: 2}, requests: {cpu: 0.0001}}",
			container + "readinessProbe: {httpGet: {port: 80}}", container + "readinessProbe: {grpc: {port: 80}, periodSeconds: 1}",
			container + "env: [{name: A, value: a}, {name: B}]", container + "env: [{name: B}, {name: A, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]",
			"  updateStrategy: {type: OnDelete}", "  updateStrategy: {rollingUpdate: {maxSurge: 0}}",
			"  updateStrategy: {type: OnDelete, rollingUpdate: {maxSurge: 0}}", "  updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}",
		},
		secretHead: {
			"", "stringData: {a: one, b: two}", "stringData: {a: two}", "data: {a: b25l}", "data: {b: b25l}\nstringData: {b: two, c: }",
			"data:\nstringData: {c: three}", "stringData: {large: " + strings.Repeat("x", 300<<10) + "}",
		},
		serviceHead: {
			"  ports: [{port: 53}]", "  ports: [{port: 53, targetPort: 54}]", "  ports: [{port: 54}]",
			"  ports: [{name: u, port: 53, protocol: UDP}, {name: t, port: 53}]",
			"  ports: [{port: 53}]\n  type: NodePort", "  ports: [{port: 53}]\n  type: LoadBalancer",
			"  ports: [{port: 53}]\n  sessionAffinity: ClientIP", "  type: ExternalName\n  externalName: example.com",
		},
	} {
		var files, created []Object
		for _, tail := range tails {
			file := mustDecode(t, head+tail+"\n").Objects[0]
			object, _ := mustApply(t, nil, file)
			files, created = append(files, file), append(created, object)
		}
		for from := range tails {
			for to := range tails {
				if got, changed, err := Apply(created[from], files[to]); err != nil || changed != (from != to) || Hash(got) != Hash(created[to]) {
					t.Errorf("%.90q after %.90q differs from a new object: changed %t, %v", tails[to], tails[from], changed, err)
				}
			}
		}
	}
}

func TestApplyRemovesOnlyTheKeysOfTheFile(t *testing.T) {
	current, _ := mustApply(t, nil, mustDecode(t, secretHead+"stringData: {a: one}\n").Objects[0])
	current.(*corev1.Secret).Data = map[string][]byte{"a": []byte("edited"), "manual": []byte("x")}
	merged, _ := mustApply(t, current, mustDecode(t, secretHead).Objects[0])
	if data := merged.(*corev1.Secret).Data; len(data) != 1 || data["manual"] == nil {
		t.Errorf("the data is %q", data)
	}
}

func TestPullPolicyAfterAManualChange(t *testing.T) {
	for _, test := range []struct {
		image        string
		policy, want corev1.PullPolicy
	}{
		{"busybox:1", corev1.PullIfNotPresent, corev1.PullAlways}, // an undo
		{"busybox", corev1.PullIfNotPresent, corev1.PullIfNotPresent},
		{"busybox:1", corev1.PullNever, corev1.PullNever},
	} {
		current, _ := mustApply(t, nil, decodeDaemonSet(t, webYAML))
		c := &current.(*appsv1.DaemonSet).Spec.Template.Spec.Containers[0]
		c.Image, c.ImagePullPolicy = test.image, test.policy
		merged, _ := mustApply(t, current, decodeDaemonSet(t, webYAML))
		if got := merged.(*appsv1.DaemonSet).Spec.Template.Spec.Containers[0].ImagePullPolicy; got != test.want {
			t.Errorf("%+v: got %s", test, got)
		}
	}
}
