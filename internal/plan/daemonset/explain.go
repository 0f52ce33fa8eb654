package daemonset

import (
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/statusof"
)

// maxDetail limits the detail of a reason that is sent to other hosts, in bytes.
const maxDetail = 24

// cause is a reason code and its subject. code and detail (cut to maxDetail) are sent to other hosts; localDetail is not.
type cause struct {
	code        Code
	detail      string
	localDetail string
}

// messageArgs has the data for a code's message. Other hosts lack localDetail, so every message must be complete without it.
type messageArgs struct {
	cause
	status Status
	pod    string // its name
}

func (w messageArgs) formatMessage() string {
	switch {
	case w.code == CodeNone:
		return ""
	case w.code.isKnown():
		return codeInfos[w.code].text(w)
	}
	return "unknown reason, reported by a newer picketd (" + w.code.String() + withPrefix(": ", w.detail) + ")"
}

// Explain returns, as text for users, why the host is not available or not up to date; "" if it is both. For another host the text
// has only the code and the detail; the pod's name is derived from the DaemonSet's.
func (s Status) Explain(daemonSet string) string {
	if s.Reason != "" || s.Code == CodeNone {
		return s.Reason
	}
	return messageArgs{cause: cause{code: s.Code, detail: s.Detail}, status: s, pod: PodName(daemonSet, s.PodUID)}.formatMessage()
}

func fixedText(text string) func(messageArgs) string { return func(messageArgs) string { return text } }

func detailText(before, after string) func(messageArgs) string {
	return func(w messageArgs) string { return before + w.detail + after }
}

func delayedText(why string) func(messageArgs) string {
	return func(w messageArgs) string { return w.delayedMessage(why) }
}

// waitCode describes a code for waiting on other hosts. detail has the name of the first host and the number of the others.
func waitCode(name, which string) codeInfo {
	return codeInfo{name, func(w messageArgs) string {
		return w.delayedMessage("waiting for " + w.detail + ", " + which + w.parenthesize("", ""))
	}}
}

// delayedMessage explains why the pod stays at an older revision, or why there is no pod.
func (w messageArgs) delayedMessage(why string) string {
	if !w.status.HasPod {
		return "no pod is running yet: " + why
	}
	return "pod " + w.pod + " runs an older revision: " + why
}

// containerCode describes a code whose name is a container's reason, as kubectl shows it.
func containerCode(name string) codeInfo {
	return codeInfo{name, func(w messageArgs) string { return w.notReadyMessage(name, w.detail+w.localDetail) }} // one of the two at most, see notReadyCause
}

// notReadyMessage returns the text for a pod that is not ready: the reason, the number of restarts, and further details.
func (w messageArgs) notReadyMessage(why, more string) string {
	text := "pod " + w.pod + " is not ready"
	if w.status.Phase == corev1.PodPending {
		text = "pod " + w.pod + " is pending"
	}
	return text + withPrefix(": ", why) + restartsText(w.status.Restarts) + withPrefix(": ", more)
}

func restartsText(n int32) string {
	switch {
	case n == 1:
		return ", 1 restart"
	case n > 1:
		return ", " + strconv.Itoa(int(n)) + " restarts"
	}
	return ""
}

// parenthesize returns localDetail in parentheses, or "" if it is empty.
func (w messageArgs) parenthesize(before, after string) string {
	if w.localDetail == "" {
		return ""
	}
	return " (" + before + w.localDetail + after + ")"
}

func withPrefix(before, text string) string {
	if text == "" {
		return ""
	}
	return before + text
}

// WaitingReason returns why a pod is not ready, in the form of Pod.Reason; "" if neither a container nor the pod has a reason.
func WaitingReason(p *corev1.Pod) string {
	slow := ""
	for _, c := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		w := c.State.Waiting
		last := c.LastTerminationState.Terminated
		switch {
		case w == nil || w.Reason == reasons.RestartingAllContainers:
			// This container is not the cause.
		case w.Reason == reasons.ContainerCreating || w.Reason == reasons.PodInitializing:
			if w.Message != "" {
				slow = w.Reason + ": " + w.Message
			}
		case last != nil && last.Reason == reasons.StartError: // the container has no log that shows the error
			return w.Reason + withPrefix(": ", last.Message)
		default:
			return w.Reason + withPrefix(": ", w.Message)
		}
	}
	if slow != "" && p.Status.Message == "" { // an error says more
		return slow
	}
	initialized := statusof.Pod(p, corev1.PodInitialized)
	if initialized.Status == corev1.ConditionFalse {
		return "PodInitializing: " + initialized.Message
	}
	return p.Status.Message
}

// maxExplained limits the text of ExplainPod in bytes, because a probe may print pages.
const maxExplained = 1024

// ExplainPod returns why a pod waits or is unstable, as the host that runs it reports it. The text is complete, while Status.Explain has only
// maxDetail bytes of the detail. It is "" for other pods.
func ExplainPod(p *corev1.Pod) string {
	reason := WaitingReason(p)
	instability := Instability(p)
	hasProblem := reason != "" || instability != nil
	isFinished := p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
	if !hasProblem || isFinished {
		return ""
	}
	s := Status{HasPod: true, Phase: p.Status.Phase}
	for _, c := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if !c.Ready || c.State.Running != nil { // otherwise it is an init container that has completed
			s.Restarts += c.RestartCount
		}
	}
	if reason == "" {
		return unstableText(p.Name, instability.Message, s.Restarts)
	}
	return shortenText(messageArgs{cause: notReadyCause(reason), status: s, pod: p.Name}.formatMessage(), maxExplained)
}

// BackOffPrefix begins the kubelet's message for a container in CrashLoopBackOff. The delay follows.
const BackOffPrefix = "back-off "

// notReadyCause parses a pod's own reason, such as "CrashLoopBackOff: back-off 10s ...". The message becomes the detail only if it
// names a missing object: other messages are useless when cut to 24 bytes.
func notReadyCause(reason string) cause {
	name, message, _ := strings.Cut(reason, ": ")
	code, ok := codeOf(name)
	switch {
	case reason == "":
		return cause{code: CodeNotReady}
	case name == reasons.ReadinessProbeFailed:
		return cause{code: CodeProbe, localDetail: message}
	case !ok:
		return cause{code: CodeOther, detail: reason}
	case code == CodeCrashLoopBackOff && strings.HasPrefix(message, BackOffPrefix): // it adds only the delay and the pod's uid
		return cause{code: code}
	case code == CodeCreateContainerConfigError:
		return cause{code: code, detail: message}
	}
	return cause{code: code, localDetail: message}
}

// shortenText makes a text safe to send to other hosts: at most size bytes on one line, without control characters. A cut is marked with an
// ellipsis, and the domain of a label or taint key is cut first.
func shortenText(text string, size int) string {
	text = strings.Map(func(r rune) rune {
		if r == '\uFFFD' || !strconv.IsPrint(r) {
			return '?'
		}
		return r
	}, text)
	if len(text) <= size {
		return text
	}
	const mark = "…"
	slash := strings.IndexByte(text, '/')
	hasDomain := slash > 0 && strings.IndexByte(text[:slash], ' ') < 0
	if hasDomain {
		text = mark + text[slash:]
		if len(text) <= size {
			return text
		}
	}
	return strings.ToValidUTF8(text[:size-len(mark)], "") + mark // without half a rune
}
