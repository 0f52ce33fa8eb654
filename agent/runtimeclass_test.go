package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/objects"
)

// A pod waits for its RuntimeClass, which may come through any host. It continues to run when the class is deleted.
func TestRuntimeClassSelectsTheHandler(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		h, other := f.hosts[0], f.hosts[1]
		other.apply(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {runtimeClassName: gpu, containers: [{name: web, image: busybox}]}}}`)
		h.after(10*time.Minute + 3*time.Second) // between two retries
		const message = `RuntimeClass "gpu" not found: create it`
		waiting := h.podOf("web").Status.ContainerStatuses[0].State.Waiting
		if waiting == nil || waiting.Reason != "CreateContainerConfigError" || !strings.Contains(waiting.Message, message) || len(h.running()) > 0 {
			t.Fatalf("without its class the container is waiting with %v", waiting)
		}
		if events := h.eventsOf("Failed"); !strings.Contains(strings.Join(events, "\n"), message) {
			t.Errorf("events: %q", events)
		}

		other.apply("apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: gpu}\nhandler: nvidia\n")
		f.within(2*time.Second, "the container runs", func() bool { return len(h.running()) == 1 })
		id := h.running()[0].ID
		if got := h.fake.Config(id).RuntimeHandler; got != "nvidia" {
			t.Errorf("the handler is %q", got)
		}

		if err := other.delete(objects.ResourceRuntimeClasses, "", "gpu"); err != nil {
			t.Fatal(err)
		}
		h.after(time.Minute)
		if _, exists := h.backend().loop.Cache.Get(objects.ResourceRuntimeClasses, "", "gpu"); exists {
			t.Error("the deleted class still exists")
		}
		if running := h.running(); len(running) != 1 || running[0].ID != id {
			t.Errorf("after the deletion of the class: %v", running)
		}
	})
}
