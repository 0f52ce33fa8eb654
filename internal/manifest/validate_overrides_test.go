package manifest

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// annotated returns a manifest whose annotation begins in line 10, so that line n of the value is line 10+n of the file.
func annotated(key, value string) string {
	return `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}, matchExpressions: [{key: retired, operator: DoesNotExist}]}
  template:
    metadata:
      labels: {app: web}
      annotations:
        ` + key + `: |
          ` + strings.ReplaceAll(value, "\n", "\n          ") + `
    spec:
      hostNetwork: true
      nodeSelector: {disk: ssd}
      priorityClassName: high
      initContainers: [{name: init, image: busybox, ports: [{containerPort: 81}]}]
      containers:
      - {name: side, image: busybox}
      - name: web
        image: busybox
        ports: [{containerPort: 80}]
        env: [{name: A, value: a}]
        volumeMounts: [{name: tls, mountPath: /tls}]
      volumes: [{name: tls, emptyDir: {}}]
`
}

// secondOverride returns an annotation in which the patch of override [1] begins in line 4.
func secondOverride(patch string) string {
	return "- {nodes: a, spec: {}}\n- nodes: b\n  spec:\n    " + strings.ReplaceAll(patch, "\n", "\n    ")
}

func TestInvalidOverrides(t *testing.T) {
	const fixed, list = "cannot change this field", "cannot add, remove or reorder containers"
	for _, c := range []struct {
		value      string
		line       int // in the annotation
		path, text string
	}{
		{"- nodes: a\n  spec: {}\n- nodes: b: c", 3, "", "invalid YAML"},
		{"nodes: a\nspec: {}", 0, "", "must be a list"},
		{"- {nodes: a, spec: {}}\n---\n- {nodes: b, spec: {}}", 0, "", "text after the end"},
		{"- &a [*a]", 0, "", "aliases expanded"},
		{"- nodes: a\n  spec: {}\n  nodes: b", 3, "", `duplicate key "nodes"`},
		{"- nodes: a\n  spec: {}\n  metadata: {}", 3, "[0].metadata", "unknown key"},
		{"- nodes: a", 1, "[0].spec", "must be a patch"},
		{"- spec: {}\n  nodes: ' '", 2, "[0].nodes", "must be a label selector"},
		{"- spec: {}\n  nodes: {gpu: x}", 2, "[0].nodes", "must be a label selector"},
		{"- spec: {}\n  nodes: a in b", 2, "[0].nodes", "invalid selector"},
		{"- {nodes: 'a=1,b', spec: {}}\n- {nodes: 'b, a in (1)', spec: {}}", 2, "[1].nodes", "override [0] has the same selector"},
		{"- {name: x, nodes: a, spec: {}}\n- {name: x, nodes: b, spec: {}}", 2, "[1].name", "also called"},
		{"- {name: a b, nodes: a, spec: {}}", 1, "[0].name", "at most 63"},
		{manyOverrides(251), 0, "", "at most 250"},
		{"#" + strings.Repeat("x", 128<<10), 0, "", "larger than 128 KiB"},
		{secondOverride("containers:\n- name: web\n  imag: null"), 6, "[1].spec.containers[0].imag", "unknown field"},
		{secondOverride("containers:\n- name: web\n  env:\n  - {name: B, value: 1}"), 7, "[1].spec.containers[0].env[0].value", "in quotes"},
		{secondOverride("containers:\n- name: web\n- name: wbe"), 6, "[1].spec.containers[1].name", `unknown container "wbe"`},
		{secondOverride("containers: [{name: web, resources: {limits: {cpu: '1e-999999999'}}}]"), 3, "[1].spec", "exponent"},
		{secondOverride("hostPID: true\n$setElementOrder/volumes: [{name: {a: b}}, {name: {a: c}}]"), 3, "[1].spec", "cannot unmarshal"},
		{secondOverride("volumes: [{emptyDir: {}}]"), 3, "[1].spec", "cannot apply the patch"},
		{secondOverride("hostNetwork: null"), 4, "[1].spec.hostNetwork", fixed},
		{secondOverride("nodeSelector: {$patch: delete}"), 4, "[1].spec.nodeSelector", fixed},
		{secondOverride("$retainKeys: [containers, initContainers, hostNetwork, volumes]"), 3, "[1].spec.nodeSelector", fixed},
		{secondOverride("tolerations: [{operator: Exists}]"), 4, "[1].spec.tolerations", fixed},
		{secondOverride("affinity: {nodeAffinity: {}}"), 4, "[1].spec.affinity", fixed},
		{secondOverride("nodeName: a"), 4, "[1].spec.nodeName", fixed},
		{secondOverride("os: {name: linux}"), 4, "[1].spec.os", fixed},
		{secondOverride("initContainers: null"), 4, "[1].spec.initContainers", list},
		{secondOverride("containers: [{name: side, $patch: delete}]"), 4, "[1].spec.containers[0].$patch", list},
		{secondOverride("$setElementOrder/containers: [{name: web}, {name: side}]"), 4, "[1].spec.$setElementOrder/containers", list},
		{secondOverride("containers:\n- name: web\n  ports: null"), 6, "[1].spec.containers[0].ports", "cannot change ports"},
		{secondOverride("containers: [{name: web, $retainKeys: [name, image]}]"), 4, "[1].spec.containers[0].ports", "cannot change ports"},
		{secondOverride("initContainers: [{name: init, restartPolicy: Always}]"), 4, "[1].spec.initContainers[0].restartPolicy", "sidecar"},
		{secondOverride("hostUsers: false"), 4, "[1].spec.hostUsers", "not supported"},
		{secondOverride("restartPolicy: Never"), 4, "[1].spec.restartPolicy", "Unsupported value"},
		{secondOverride("containers:\n- name: web\n  env:\n  - name: 'B='"), 7, "[1].spec.containers[0].env[0].name", "Invalid value"},
		{secondOverride("volumes: [{name: tls, $patch: delete}]"), 3, "[1].spec.containers[web].volumeMounts[/tls].name", "Not found"},
		{
			secondOverride("containers: [{name: web, env: [{name: A, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]}]"), 4,
			"[1].spec.containers[0].env[0].valueFrom", "to null",
		},
	} {
		text := annotated("picket.io/overrides", c.value)
		_, err := Decode("web.yaml", []byte(text))
		errs, _ := errors.AsType[Errors](err)
		if len(errs) != 1 || errs[0].Line != 10+c.line || errs[0].Field != overridesPath+c.path || !strings.Contains(errs[0].Text, c.text) ||
			strings.Contains(errs[0].Text, "of the annotation") {
			t.Errorf("%.200s\ngot  %v\nwant line %d, %s: %s", c.value, err, 10+c.line, c.path, c.text)
			continue
		}
		ds := defaulted(parse("", []byte(text)).file.Objects[0]) // as the API validates it
		if got := Validate(ds, ds); len(got) != 1 || !strings.HasSuffix(got[0].Error(), lineSuffix(c.line)) {
			t.Errorf("%.200s\nwithout a file: %v", c.value, got)
		}
	}
}

func manyOverrides(n int) string {
	var lines []string
	for i := range n {
		lines = append(lines, fmt.Sprintf("- {nodes: rack=r%d, spec: {containers: [{name: web, image: 'web:%d'}]}}", i, i))
	}
	return strings.Join(lines, "\n")
}

func TestLineOfAQuotedAnnotation(t *testing.T) {
	text := strings.Replace(annotated("picket.io/overrides", `"- nodes: a\n  spec: {nodeName: a}"`), "overrides: |", "overrides:", 1)
	_, err := Decode("web.yaml", []byte(text))
	if got := fmt.Sprint(err); !strings.HasPrefix(got, "web.yaml:10: ") || !strings.HasSuffix(got, "(line 2 of the annotation)") {
		t.Error(got)
	}
}

func TestKeysFromNode(t *testing.T) {
	for key, want := range map[string]string{
		"rack=a": "not a valid key", "app": "sets this key itself", "retired": "spec.selector", "picket.io/back-off": "reserved",
		"controller-revision-hash": "reserved", "kubectl.kubernetes.io/default-container": "reserved",
		"container.apparmor.security.beta.kubernetes.io/web": "reserved", "seccomp.security.alpha.kubernetes.io/pod": "reserved",
	} {
		_, err := Decode("web.yaml", []byte(annotated("picket.io/from-node", "rack, "+key)))
		if got := fmt.Sprint(err); !strings.HasPrefix(got, "web.yaml:10: ") || !strings.Contains(got, want) || !strings.Contains(got, key) {
			t.Errorf("%s: %s", key, got)
		}
	}
}

func TestWarningsAboutOverrides(t *testing.T) {
	const key = "picket.io/overrides"
	for _, c := range []struct{ manifest, want string }{
		{annotated(key, manyOverrides(250)), ""},
		{annotated(key, "# none"), ""},
		{annotated("picket.io/from-node", "rack, example.com/uplink"), ""},
		{annotated(key, secondOverride("volumes: [{name: tls, emptyDir: null, secret: {secretName: a}}]")), ""},
		{annotated(key, secondOverride("priority: 3")), "14 " + overridesPath + "[1].spec.priority: there is no preemption"},
		{annotated(key, secondOverride("containers:\n- name: web\n  image: A")), "16 " + overridesPath + `[1].spec.containers[0].image: "A" is not`},
		{annotated(key, secondOverride("hostPID: false")), "13 " + overridesPath + "[1].spec: the patch does not change the pod"},
		{annotated("picket.io/override", "[]"), "did you mean picket.io/overrides?"},
		{annotated("picket.oi/fromNode", "rack"), "did you mean picket.io/from-node?"},
		{strings.Replace(annotated("a", "b"), "{name: web}", "{name: web, annotations: {picket.io/overrides: '[]'}}", 1), "move it to spec.template"},
	} {
		var got []string
		for _, w := range mustDecode(t, c.manifest).Warnings {
			if w.Field != "spec.template.spec.priorityClassName" { // of the template; no override repeats it
				got = append(got, fmt.Sprint(w.Line, " ", w))
			}
		}
		if len(got) != min(len(c.want), 1) || !strings.Contains(strings.Join(got, ""), c.want) {
			t.Errorf("%.600s\ngot %q, want %q", c.manifest, got, c.want)
		}
	}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{"picket.io/from-node": "rack"}}}
	if got := Doubts(pod); len(got) != 1 || !strings.Contains(got[0].Text, "has no effect on a pod") {
		t.Errorf("a bare pod: %v", got)
	}
}
