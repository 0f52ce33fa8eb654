package pod

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/spec/podspec"
)

// Attempt returns the number of the attempt whose containerID is inStatus. ok is false if no attempt of the container has that id.
func Attempt(pod *corev1.Pod, status *corev1.ContainerStatus, inStatus string) (attempt int, ok bool) {
	id := ContainerID(inStatus)
	for n := int(status.RestartCount) + 1; n >= 0; n-- { // the newest attempt is one more while it is being created
		if id == podspec.LongContainerID(pod, status.Name, n) || id == podspec.ShortContainerID(pod, status.Name, n) {
			return n, true
		}
	}
	return 0, false
}
