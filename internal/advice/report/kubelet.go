package report

import (
	"regexp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
)

// This file reads the two facts that a pod's status has only in messages of the kubelet. Kubernetes defines their wording, and package pod
// keeps it.

// missingObject matches the kubelet's text for a missing ConfigMap or Secret, in a container's environment or in a volume.
var missingObject = regexp.MustCompile(`(?:CreateContainerConfigError|MountVolume\.SetUp).*: (configmap|secret) "([a-z0-9.-]+)" not found`)

// createCommand returns the command that creates the object that a pod's message reports as missing; "" for other messages.
func createCommand(namespace, message string) string {
	m := missingObject.FindStringSubmatch(message)
	if m == nil {
		return ""
	}
	kind := strings.Replace(m[1], "secret", "secret generic", 1)
	return "picket create " + kind + " " + m[2] + NamespaceFlag(namespace) + " --from-literal=KEY=VALUE  # or apply its manifest"
}

// backOffDelay returns how long a container in CrashLoopBackOff waits after its exit.
func backOffDelay(waiting *corev1.ContainerStateWaiting) (time.Duration, bool) {
	text, _, _ := strings.Cut(strings.TrimPrefix(waiting.Message, daemonset.BackOffPrefix), " ")
	delay, err := time.ParseDuration(text)
	return delay, err == nil
}
