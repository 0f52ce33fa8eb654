package pod

import (
	"strings"
	"testing"
)

// A pod of an earlier release has run without its class, and must start again after an upgrade. A new pod waits.
func TestMissingRuntimeClass(t *testing.T) {
	for _, isNew := range []bool{false, true} {
		pod := testPod("web")
		pod.Spec.RuntimeClassName = new("gpu")
		if isNew {
			RequireRuntimeClass(pod)
		}
		inBubble(t, pod, func(b *bench) {
			b.start(nil)
			expect(t, "ready", b.ready(), !isNew)
			expect(t, "warned of the default runtime", strings.Contains(b.eventLog(), "RuntimeClassNotFound"), !isNew)
		})
	}
}

// Earlier releases accepted and ignored spec.overhead.
func TestOverheadIsAddedToThePodsCgroup(t *testing.T) {
	pod := testPod("web")
	pod.Spec.RuntimeClassName, pod.Spec.Overhead = new("gpu"), list("memory", "1Mi", "cpu", "10m")
	pod.Spec.Containers[0].Resources.Limits = list("memory", "4Mi")
	expect(t, "memory of an earlier release's pod", podResources(pod).MemoryLimit, 4<<20)
	RequireRuntimeClass(pod)
	expect(t, "memory", podResources(pod).MemoryLimit, 5<<20)
	expect(t, "CPU stays unlimited", podResources(pod).CPUQuota, 0)
}
