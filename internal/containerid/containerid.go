// Package containerid derives the ID of one attempt of a container, so that any host can compute it.
package containerid

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// Scheme is the prefix of an ID in a pod's status.
const Scheme = "containerd://"

// Long returns the usual ID. Log shippers and monitoring tools expect 64 hexadecimal digits in the names of a container's cgroup and log.
func Long(pod *corev1.Pod, name string, attempt int) string {
	sum := sha256.Sum256([]byte(Short(pod, name, attempt)))
	return hex.EncodeToString(sum[:])
}

// Short returns the ID that is used at fleet level 0. Older releases find their containers only by this ID.
func Short(pod *corev1.Pod, name string, attempt int) string {
	return fmt.Sprintf("%s-%s-%d", pod.UID, name, attempt)
}
