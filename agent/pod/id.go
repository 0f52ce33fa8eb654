package pod

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// containerID returns the id of one attempt of one container. It never changes. Log shippers and monitoring tools expect an id of 64
// hexadecimal digits in the names of a container's cgroup and log.
func containerID(pod *corev1.Pod, name string, attempt int) string {
	sum := sha256.Sum256([]byte(shortID(pod, name, attempt)))
	return hex.EncodeToString(sum[:])
}

// shortID returns the id that is used at fleet level 0. Older releases find their containers only by this id.
func shortID(pod *corev1.Pod, name string, attempt int) string {
	return fmt.Sprintf("%s-%s-%d", pod.UID, name, attempt)
}

// Attempt returns the number of the attempt whose containerID is inStatus. ok is false if no attempt of the container has that id.
func Attempt(pod *corev1.Pod, status *corev1.ContainerStatus, inStatus string) (attempt int, ok bool) {
	id := ContainerID(inStatus)
	for n := int(status.RestartCount) + 1; n >= 0; n-- { // the newest attempt is one more while it is being created
		if id == containerID(pod, status.Name, n) || id == shortID(pod, status.Name, n) {
			return n, true
		}
	}
	return 0, false
}
