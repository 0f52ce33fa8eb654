package host

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/pki"
)

// A pod waits for its RuntimeClass, which may come through any host. It continues to run when the class is deleted.
func TestRuntimeClassSelectsTheHandler(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		h, other := f.Hosts[0], f.Hosts[1]
		other.Apply(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {runtimeClassName: gpu, containers: [{name: web, image: busybox}]}}}`)
		h.After(10*time.Minute + 3*time.Second) // between two retries
		const message = `RuntimeClass "gpu" not found: create it`
		waiting := podOf(h.Host, "web").Status.ContainerStatuses[0].State.Waiting
		if waiting == nil || waiting.Reason != "CreateContainerConfigError" || !strings.Contains(waiting.Message, message) || len(h.Running()) > 0 {
			t.Fatalf("without its class the container is waiting with %v", waiting)
		}
		if events := h.EventsOf("Failed"); !strings.Contains(strings.Join(events, "\n"), message) {
			t.Errorf("events: %q", events)
		}

		other.Apply("apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: gpu}\nhandler: nvidia\n")
		f.Within(2*time.Second, "the container runs", func() bool { return len(h.Running()) == 1 })
		id := h.Running()[0].ID
		if got := h.Fake.Config(id).RuntimeHandler; got != "nvidia" {
			t.Errorf("the handler is %q", got)
		}

		if err := other.Delete(objects.ResourceRuntimeClasses, "", "gpu"); err != nil {
			t.Fatal(err)
		}
		h.After(time.Minute)
		if _, exists := h.Backend().Loop.Cache.Get(objects.ResourceRuntimeClasses, "", "gpu"); exists {
			t.Error("the deleted class still exists")
		}
		if running := h.Running(); len(running) != 1 || running[0].ID != id {
			t.Errorf("after the deletion of the class: %v", running)
		}
	})
}

// The host that receives a standalone pod applies its class, even if the pod's own host has not received the class yet.
func TestRuntimeClassOfStandalonePods(t *testing.T) {
	agenttest.WithClients(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		ctx, client := t.Context(), f.Client(f.Hosts[0], pki.Admin)
		create := func(spec corev1.PodSpec) (*corev1.Pod, error) {
			spec.NodeName, spec.RuntimeClassName, spec.Containers = "host-02", new("gpu"), []corev1.Container{{Name: "a", Image: "busybox"}}
			return client.CoreV1().Pods("default").Create(ctx, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "a"}, Spec: spec}, metav1.CreateOptions{})
		}
		rejects := func(spec corev1.PodSpec, want string) {
			t.Helper()
			if _, err := create(spec); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want Forbidden with %q", err, want)
			}
		}
		rejects(corev1.PodSpec{}, `RuntimeClass "gpu" not found`)

		toleration := corev1.Toleration{Key: "gpu", Operator: corev1.TolerationOpExists}
		class := &nodev1.RuntimeClass{
			ObjectMeta: metav1.ObjectMeta{Name: "gpu"}, Handler: "nvidia",
			Overhead:   &nodev1.Overhead{PodFixed: corev1.ResourceList{"memory": resource.MustParse("1Mi")}},
			Scheduling: &nodev1.Scheduling{NodeSelector: map[string]string{corev1.LabelOSStable: "linux"}, Tolerations: []corev1.Toleration{toleration}},
		}
		if _, err := client.NodeV1().RuntimeClasses().Create(ctx, class, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		rejects(corev1.PodSpec{Overhead: corev1.ResourceList{"memory": resource.MustParse("2Mi")}}, "spec.overhead differs")
		rejects(corev1.PodSpec{NodeSelector: map[string]string{corev1.LabelOSStable: "windows"}}, "spec.nodeSelector conflicts")
		pod, err := create(corev1.PodSpec{})
		if err != nil {
			t.Fatal(err)
		}
		if s := pod.Spec; s.Overhead.Memory().String() != "1Mi" || s.NodeSelector[corev1.LabelOSStable] != "linux" || !slices.Contains(s.Tolerations, toleration) {
			t.Errorf("overhead %v, node selector %v, tolerations %v", s.Overhead, s.NodeSelector, s.Tolerations)
		}

		if err := client.NodeV1().RuntimeClasses().DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil {
			t.Fatal(err)
		}
		rejects(corev1.PodSpec{}, `RuntimeClass "gpu" not found`)
	})
}

func TestDaemonPodsGetTheOverheadOfTheirClass(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		h.Apply("apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: gpu}\nhandler: nvidia\noverhead: {podFixed: {memory: 1Mi}}\n")
		h.Apply(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec: {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}},
  spec: {runtimeClassName: gpu, containers: [{name: web, image: busybox, resources: {limits: {memory: 64Mi}}}]}}}`)
		f.Within(time.Minute, "the container runs", func() bool { return len(h.Running()) == 1 })
		if got := h.Fake.Config(h.Running()[0].ID).Pod.Resources.MemoryLimit; got != 65<<20 {
			t.Errorf("the pod's memory limit is %d, want 65 MiB", got)
		}
	})
}
