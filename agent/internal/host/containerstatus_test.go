package host

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// A host shows the container statuses of its own pods as a kubelet does, also after a restart of the agent.
func TestContainerStatusIsComplete(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(`
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web, namespace: default}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      volumes: [{name: data, emptyDir: {}}]
      containers:
      - name: web
        image: busybox:1
        resources: {requests: {cpu: 10m}, limits: {memory: 64Mi}}
        volumeMounts: [{name: data, mountPath: /data, readOnly: true}]
`)
		check := func() {
			t.Helper()
			s := h.OnlyPod().Status.ContainerStatuses[0]
			if !strings.HasPrefix(s.ContainerID, "containerd://") || !strings.Contains(s.ImageID, "@sha256:") || s.Image != "busybox:1" {
				t.Errorf("containerID %q, imageID %q, image %q", s.ContainerID, s.ImageID, s.Image)
			}
			if s.Resources == nil || s.Resources.Limits.Memory().String() != "64Mi" || s.AllocatedResources.Cpu().String() != "10m" {
				t.Errorf("resources %v, allocatedResources %v", s.Resources, s.AllocatedResources)
			}
			if m := s.VolumeMounts; len(m) != 1 || m[0].MountPath != "/data" || ptr.Deref(m[0].RecursiveReadOnly, "") != corev1.RecursiveReadOnlyDisabled {
				t.Errorf("volumeMounts %v", m)
			}
		}
		check()
		h.Stop()
		h.Boot()
		check()
	})
}
