package podspec

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// ContainerIDScheme is the prefix of a container's ID in a pod's status.
const ContainerIDScheme = "containerd://"

// LongContainerID returns the usual ID of one attempt of a container, which any host can compute. Log shippers and monitoring tools expect
// 64 hexadecimal digits in the names of a container's cgroup and log.
func LongContainerID(pod *corev1.Pod, name string, attempt int) string {
	sum := sha256.Sum256([]byte(ShortContainerID(pod, name, attempt)))
	return hex.EncodeToString(sum[:])
}

// ShortContainerID returns the ID that a container has got at fleet level 0. Such a container may still run.
func ShortContainerID(pod *corev1.Pod, name string, attempt int) string {
	return fmt.Sprintf("%s-%s-%d", pod.UID, name, attempt)
}
