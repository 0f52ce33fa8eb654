package pod

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// A container that is adopted without a checkpoint has an imageID too.
func TestImageIDOfAnAdoptedContainer(t *testing.T) {
	for ref, want := range map[string]string{
		"registry.example/web:1@sha256:ab":      "registry.example/web@sha256:ab",
		"registry.example:5000/web:1@sha256:ab": "registry.example:5000/web@sha256:ab",
		"registry.example:5000/web@sha256:ab":   "registry.example:5000/web@sha256:ab",
		"registry.example/web:1":                "",
	} {
		expect(t, ref, adoptedImage(ref).ID, want)
	}
}

func TestOnlyStartedContainersHaveResources(t *testing.T) {
	p := testPod("web")
	p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: {}}
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "web"}}
	AddStatusDetails(p)
	expect(t, "resources before the start", p.Status.ContainerStatuses[0].Resources != nil, false)
	p.Status.ContainerStatuses[0].State.Running = &corev1.ContainerStateRunning{}
	AddStatusDetails(p)
	expect(t, "resources after the start", p.Status.ContainerStatuses[0].Resources != nil, true)
}
