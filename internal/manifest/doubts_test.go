package manifest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// The expected texts are those of a Kubernetes 1.37 API server for the same manifest, but for what it adds at the end of some,
// and for too little memory, of which it says nothing.
func TestDoubts(t *testing.T) {
	annotated := strings.Replace(webYAML, "labels: {app: web}\n    spec", "labels: {app: web}\n"+
		"      annotations: {container.apparmor.security.beta.kubernetes.io/web: unconfined}\n    spec", 1)
	file, err := Decode("web.yaml", []byte(strings.Replace(annotated, "image: busybox\n", `image: busybox
        env: [{name: A, value: a}, {name: B, value: b}, {name: A, value: $(A)b}, {name: B, value: c}, {name: A, value: $(A)}]
        resources: {limits: {memory: 100m, cpu: 100m}, requests: {ephemeral-storage: 1.5}}
        ports: [{name: web, containerPort: 80}, {containerPort: 80, protocol: UDP}, {containerPort: 81, hostPort: 81, hostIP: 127.0.0.1}]
      - name: other
        image: busybox
        resources: {limits: {memory: 512}}
        ports: [{name: web, containerPort: 80, hostPort: 80}, {containerPort: 81, hostPort: 81}, {containerPort: 82, hostIP: 127.0.0.1}]
      nodeSelector: {kubernetes.io/os: linux, beta.kubernetes.io/os: linux}
      hostAliases: [{ip: 10.0.0.1, hostnames: [a]}, {ip: 10.0.0.1, hostnames: [b]}]
      imagePullSecrets: [{name: a}, {name: a}]
`, 1)))
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, w := range file.Warnings {
		if w.Line == 0 {
			t.Errorf("%s has no line", w)
		}
		got = append(got, strings.TrimPrefix(w.String(), "spec.template.spec."))
	}
	want := []string{
		`spec.template.metadata.annotations[container.apparmor.security.beta.kubernetes.io/web]: deprecated since v1.30; use the "appArmorProfile" field instead`,
		`nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use "kubernetes.io/os" instead`,
		`hostAliases[1].ip: duplicate ip "10.0.0.1"`,
		`imagePullSecrets[1].name: duplicate name "a"`,
		`containers[0].resources.limits[memory]: fractional byte value "100m" is invalid, must be an integer`,
		`containers[0].resources.requests[ephemeral-storage]: fractional byte value "1500m" is invalid, must be an integer`,
		`containers[0].env[3]: hides previous definition of "B", which may be dropped when using apply`,
		`containers[0].env[4]: hides previous definition of "A", which may be dropped when using apply`,
		`containers[1].resources.limits[memory]: "512" means 512 bytes, which is too little to start a process; for mebibytes, use the suffix Mi, as in 64Mi`,
		`containers[1].ports[0]: duplicate port name "web" with spec.template.spec.containers[0].ports[0]`,
		`containers[1].ports[0]: overlapping port definition with spec.template.spec.containers[0].ports[0]`,
		`containers[1].ports[1]: dangerously ambiguous port definition with spec.template.spec.containers[0].ports[2]`,
		`containers[1].ports[2]: hostIP set without hostPort`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// A pod that belongs to no DaemonSet is looked at as well.
func TestDoubtsOfAPod(t *testing.T) {
	twice := []corev1.EnvVar{{Name: "A"}, {Name: "A"}}
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Env: twice}}}}
	if got := Doubts(pod); len(got) != 1 || !strings.HasPrefix(got[0].String(), "spec.containers[0].env[1]: hides") {
		t.Errorf("%v", got)
	}
}

// Kubernetes takes any name, and so must we.
func TestDoubtsOfImageNames(t *testing.T) {
	for image, reason := range map[string]string{
		"Busy Box":  "invalid reference format: repository name (library/Busy Box) must be lowercase",
		"busy box":  "invalid reference format",
		"busybox:":  "invalid reference format",
		"busybox@x": "invalid reference format",
		"busybox":   "",
		"example.com:5000/a/b:1@sha256:" + strings.Repeat("a", 64): "",
	} {
		text := strings.Replace(webYAML, "image: busybox\n", fmt.Sprintf("image: %q\n      volumes: [{name: a, image: {reference: %q}}]\n", image, image), 1)
		var got, want []string
		for _, w := range mustDecode(t, text).Warnings {
			got = append(got, w.String())
		}
		if reason != "" {
			text := fmt.Sprintf("%q is not a valid image name, so the pod will not start: %s", image, reason)
			want = []string{"spec.template.spec.volumes[0].image.reference: " + text, "spec.template.spec.containers[0].image: " + text}
		}
		if !slices.Equal(got, want) {
			t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}
}
