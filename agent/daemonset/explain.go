package daemonset

import (
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// maxDetail limits the detail of a reason that is sent to other hosts, in bytes.
const maxDetail = 24

// because is a reason and its subject. code and detail are sent to other hosts, the detail cut to maxDetail; more is used only in
// texts of this host.
type because struct {
	code   Code
	detail string
	more   string
}

// words has the data for a reason's text. Only the host itself knows because.more, so every text must be complete without it.
type words struct {
	because
	status Status
	pod    string // its name
}

func (w words) text() string {
	switch {
	case w.code == CodeNone:
		return ""
	case w.code.known():
		return sayings[w.code].text(w)
	}
	return "for a reason this version of picketd does not know (" + w.code.String() + following(": ", w.detail) + ")"
}

// Explain returns, as text for users, why the host is not available or not up to date; "" if it is both. For another host the text
// has only the code and the detail; the pod's name is derived from the DaemonSet's.
func (s Status) Explain(daemonSet string) string {
	if s.Reason != "" || s.Code == CodeNone {
		return s.Reason
	}
	return words{because: because{code: s.Code, detail: s.Detail}, status: s, pod: PodName(daemonSet, s.PodUID)}.text()
}

// plainly, of and held create the texts of most reasons.
func plainly(text string) func(words) string { return func(words) string { return text } }

func of(before, after string) func(words) string {
	return func(w words) string { return before + w.detail + after }
}

func held(why string) func(words) string { return func(w words) string { return w.held(why) } }

// waits creates the text of a reason that refers to other hosts. detail has the name of the first, and how many more there are.
func waits(name, which string) saying {
	return saying{name, func(w words) string {
		return w.held("waiting for " + w.detail + ", " + which + w.aside("", ""))
	}}
}

// held returns the text that says why the pod stays at an older revision, or why there is none.
func (w words) held(why string) string {
	if !w.status.HasPod {
		return "no pod runs yet: " + why
	}
	if w.status.OnlyConfig {
		return "pod " + w.pod + " runs with older ConfigMaps or Secrets: " + why
	}
	return "pod " + w.pod + " runs the older revision " + w.status.Revision + ": " + why
}

// container creates the text of a code whose name is a container's reason, as kubectl shows it.
func container(name string) saying {
	return saying{name, func(w words) string { return w.notReady(name, w.detail+w.more) }} // one of the two at most, see notReadyBecause
}

// notReady returns the text for a pod that is not ready: the reason, the number of restarts, and further details.
func (w words) notReady(why, more string) string {
	text := "pod " + w.pod + " is not ready"
	if w.status.Phase == corev1.PodPending {
		text = "pod " + w.pod + " is pending"
	}
	return text + following(": ", why) + restartsText(w.status.Restarts) + following(": ", more)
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

// aside returns because.more in parentheses, "" if there is none.
func (w words) aside(before, after string) string {
	if w.more == "" {
		return ""
	}
	return " (" + before + w.more + after + ")"
}

func following(before, text string) string {
	if text == "" {
		return ""
	}
	return before + text
}

// WaitingReason returns why a pod is not ready, in the form of Pod.Reason; "" if neither a container nor the pod has a reason.
func WaitingReason(p *corev1.Pod) string {
	for _, c := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if w := c.State.Waiting; w != nil && w.Reason != "ContainerCreating" && w.Reason != "PodInitializing" {
			if last := c.LastTerminationState.Terminated; last != nil && last.Reason == "StartError" { // there is no log that would tell
				return w.Reason + following(": ", last.Message)
			}
			return w.Reason + following(": ", w.Message)
		}
	}
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodInitialized && c.Status == corev1.ConditionFalse {
			return "PodInitializing: " + c.Message
		}
	}
	return p.Status.Message
}

// maxExplained limits the text of ExplainPod in bytes, because a probe may print pages.
const maxExplained = 1024

// ExplainPod returns why a pod waits or is unstable, as the host that runs it reports it. The text is complete, while Status.Explain has only
// maxDetail bytes of the detail. It is "" for other pods.
func ExplainPod(p *corev1.Pod) string {
	reason, instability := WaitingReason(p), Instability(p)
	if reason == "" && instability == nil || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed {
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
	return brief(words{because: notReadyBecause(reason), status: s, pod: p.Name}.text(), maxExplained)
}

// notReadyBecause parses a pod's own reason, such as "CrashLoopBackOff: back-off 10s ...". The message becomes the detail only if it
// names a missing object: other messages are useless when cut to 24 bytes.
func notReadyBecause(reason string) because {
	word, message, _ := strings.Cut(reason, ": ")
	code, ok := codeOf(word)
	switch {
	case reason == "":
		return because{code: CodeNotReady}
	case word == "readiness probe failed": // see package pod
		return because{code: CodeProbe, more: message}
	case !ok:
		return because{code: CodeOther, detail: reason}
	case code == CodeCreateContainerConfigError:
		return because{code: code, detail: message}
	}
	return because{code: code, more: message}
}

// brief shortens a text for other hosts: at most size bytes, one line, no control characters that could affect a terminal. A text
// that is cut is marked. Of a label's or taint's key the domain is cut first. A text that is short enough already is not changed,
// except for such characters.
func brief(text string, size int) string {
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
	if slash := strings.IndexByte(text, '/'); slash > 0 && strings.IndexByte(text[:slash], ' ') < 0 {
		if text = mark + text[slash:]; len(text) <= size {
			return text
		}
	}
	return strings.ToValidUTF8(text[:size-len(mark)], "") + mark // without half a rune
}
