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
