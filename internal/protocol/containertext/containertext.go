// Package containertext removes what a container has printed from picket's messages. That text may contain a Secret, so it is treated like
// the container's log: only those who may read the log get it, and it is in no metric and no lasting record.
//
// Kubernetes' events and pod statuses have no field for such text, and neither have the records of earlier releases. So this package
// recognizes the words that precede it.
package containertext

import (
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// introduction matches the words that precede the output of a probe or a hook. The output is the rest of the message.
var introduction = regexp.MustCompile(`(?s)` +
	`readiness probe fail(?:ed|s)(?:, \d+ restarts?)?: container [a-z0-9-]+: ` +
	`(?:` + reasons.ImageHealthCheck + `(?:: |$))?|` + // a pod's status, and the causes that derive from it
	`(?:Startup|Liveness|Readiness) probe (?:failed|warning|errored and resulted in unknown state): |` + // an event
	`lifecycle hook \(.*?\) for container "[a-z0-9-]+" failed: `)

// commonError matches the parts of an output that say what went wrong, and have no room for a Secret.
var commonError = regexp.MustCompile(`HTTP probe failed with statuscode: \d{3}\b|exited with \d{1,3}\b|` +
	`connection refused|deadline exceeded|timed out|executable file not found|no output`)

// Omit returns a message without the output of a probe or a hook. It keeps only the name of a common error.
func Omit(message string) string {
	match := introduction.FindStringIndex(message)
	if match == nil {
		return message
	}
	own, output := message[:match[1]], message[match[1]:]
	if common := commonError.FindString(output); common != "" {
		return own + common
	}
	return strings.TrimSuffix(own, ": ")
}

// IsIn reports whether Omit would change a message.
func IsIn(message string) bool { return Omit(message) != message }

// IsInStatus reports whether OmitFromStatus would change a status.
func IsInStatus(s *corev1.PodStatus) bool {
	for message, clean := range messagesOf(s) {
		if *message != clean {
			return true
		}
	}
	return false
}

// OmitFromStatus removes the outputs and the termination messages from a pod's status.
func OmitFromStatus(s *corev1.PodStatus) {
	for message, clean := range messagesOf(s) {
		*message = clean
	}
}

// messagesOf returns the messages of a status that may have text from a container, each with its value without that text. That excludes
// the error of a container that could not start: it has printed nothing, and package pod has replaced the values of its variables.
func messagesOf(s *corev1.PodStatus) map[*string]string {
	messages := map[*string]string{&s.Message: Omit(s.Message)}
	for _, c := range slices.Concat(s.InitContainerStatuses, s.ContainerStatuses, s.EphemeralContainerStatuses) {
		if waiting := c.State.Waiting; waiting != nil {
			messages[&waiting.Message] = Omit(waiting.Message)
		}
		for _, exit := range []*corev1.ContainerStateTerminated{c.State.Terminated, c.LastTerminationState.Terminated} {
			if exit != nil && exit.Reason != reasons.StartError {
				messages[&exit.Message] = ""
			}
		}
	}
	return messages
}

// PodWithout returns a pod whose status has no text from its containers. It shares all else with p, which it does not change.
func PodWithout(p *corev1.Pod) *corev1.Pod {
	if !IsInStatus(&p.Status) {
		return p
	}
	shown := *p
	shown.Status = *p.Status.DeepCopy()
	OmitFromStatus(&shown.Status)
	return &shown
}
