package report

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// Pods reads pods and their logs through the API, with the rights of the user who gets the report. Logs reach a report only this way:
// hosts do not send them to each other.
type Pods interface {
	// Pod returns a pod as its own host reports it.
	Pod(ctx context.Context, namespace, name string) (*corev1.Pod, error)
	Log(ctx context.Context, pod *corev1.Pod, options corev1.PodLogOptions) ([]byte, error)
	Events(ctx context.Context, namespace, fieldSelector string) (*corev1.EventList, error)
}

// podReadTimeout limits each request to a pod's own host, which may be the reason for the problem.
const podReadTimeout = 2 * time.Second

// Diagnosis is what a pod's own host knows about its problem.
type Diagnosis struct {
	Message string // "" if the pod has no problem, or its host is unreachable
	Command string // shows the log of the crashing container, or creates a missing object; otherwise ""
}

// Diagnose requests a pod and explains its problem.
func Diagnose(pods Pods, namespace, name string) Diagnosis {
	ctx, cancel := context.WithTimeout(context.Background(), podReadTimeout)
	defer cancel()
	pod, err := pods.Pod(ctx, namespace, name)
	if err != nil {
		return Diagnosis{} // the caller keeps the truncated reason
	}
	return DiagnosePod(pods, pod)
}

// DiagnosePod explains a pod's problem. If a container crashes, it adds the exit code and the termination message or the last log line.
func DiagnosePod(pods Pods, pod *corev1.Pod) Diagnosis {
	d, _ := diagnosePod(pods, pod)
	return d
}

// diagnosePod also returns a key that is equal for the crashes of one container with one exit code. The key is "" unless the message has
// the container's last output, which may be late or unreadable at first.
func diagnosePod(pods Pods, pod *corev1.Pod) (d Diagnosis, crash string) {
	d.Message = daemonset.ExplainPod(pod)
	d.Command = createCommand(pod.Namespace, d.Message)
	containers := slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
	i := slices.IndexFunc(containers, func(c corev1.ContainerStatus) bool { return isCrashing(pod, c) })
	if i < 0 || pod.DeletionTimestamp != nil {
		return d, ""
	}
	c := containers[i]
	exit := cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
	if exit != nil && exit.ExitCode == 0 && exit.Reason == "" {
		return d, "" // the status was derived from gossip, which has neither the exit code nor the container that exited
	}
	log := corev1.PodLogOptions{Container: c.Name, Previous: c.State.Terminated == nil}
	d.Command = "picket logs " + pod.Name + NamespaceFlag(pod.Namespace)
	if log.Previous {
		d.Command += " --previous"
	}
	if len(containers) > 1 {
		d.Command += " -c " + c.Name
	}
	if exit != nil && exit.Reason != reasons.StartError { // Message has that error
		output, found := lastOutput(pods, pod, log, exit)
		d.Message = crashText(pod, c, exit, time.Now()) + output
		if found {
			crash = fmt.Sprintf("%s %d", c.Name, exit.ExitCode)
		}
	}
	return d, crash
}

// isCrashing reports whether a container's last exit is part of its pod's current problem.
func isCrashing(pod *corev1.Pod, c corev1.ContainerStatus) bool {
	last := c.LastTerminationState.Terminated
	switch {
	case c.State.Terminated != nil:
		return c.State.Terminated.ExitCode != 0
	case c.State.Waiting != nil && c.State.Waiting.Reason == daemonset.CodeCrashLoopBackOff.String():
		return true
	}
	unstable := daemonset.Instability(pod)
	return unstable != nil && last != nil && strings.HasPrefix(unstable.Message, reasons.UnstablePrefix(c.Name)) &&
		!last.FinishedAt.Before(&unstable.LastTransitionTime)
}

// crashText returns the state of a pod and the exit of its container c: "pod p is in CrashLoopBackOff: container c exited with code 1
// (7 restarts, next in 26s)".
func crashText(pod *corev1.Pod, c corev1.ContainerStatus, exit *corev1.ContainerStateTerminated, now time.Time) string {
	var details []string
	if reason := exit.Reason; reason != "" && reason != reasons.Error && reason != reasons.Completed {
		details = append(details, strings.Trim(quoteOutput(reason), `"`))
	}
	state := daemonset.ExplainPod(pod)
	switch {
	case strings.HasPrefix(daemonset.WaitingReason(pod), daemonset.CodeCrashLoopBackOff.String()):
		state, details = "pod "+pod.Name+" is in CrashLoopBackOff: ", append(details, restartDetails(c, exit, now)...)
	case state == "":
		state, details = "pod "+pod.Name+" is not ready: ", append(details, restartDetails(c, exit, now)...)
	default: // it has the number of restarts
		state += "; "
	}
	text := fmt.Sprintf("%scontainer %s exited with code %d", state, c.Name, exit.ExitCode)
	if len(details) > 0 {
		text += " (" + strings.Join(details, ", ") + ")"
	}
	return text
}

// restartDetails returns how often a container has restarted, and when it restarts next.
func restartDetails(c corev1.ContainerStatus, exit *corev1.ContainerStateTerminated, now time.Time) (details []string) {
	next := "next in "
	switch c.RestartCount {
	case 0:
		next = "first restart in "
	case 1:
		details = append(details, "1 restart")
	default:
		details = append(details, fmt.Sprintf("%d restarts", c.RestartCount))
	}
	if c.State.Waiting == nil {
		return details
	}
	if delay, ok := backOffDelay(c.State.Waiting); ok {
		left := max(time.Second, min(delay, exit.FinishedAt.Add(delay).Sub(now))) // the clock of the pod's host may differ
		details = append(details, next+duration.HumanDuration(left))
	}
	return details
}

// maxLogBytes limits how much of a log is requested.
const maxLogBytes = 16 << 10

// lastOutput returns a text with the last line of the termination message or, if there is none, of the log.
func lastOutput(pods Pods, pod *corev1.Pod, log corev1.PodLogOptions, exit *corev1.ContainerStateTerminated) (text string, found bool) {
	if line := lastLine(exit.Message); line != "" {
		return ". Termination message: " + quoteOutput(line), true
	}
	for _, lines := range []int64{1, 10} { // one line first, because the limit cuts off the end; more if that line is empty
		log.TailLines, log.LimitBytes = &lines, new(int64(maxLogBytes))
		ctx, cancel := context.WithTimeout(context.Background(), podReadTimeout)
		end, err := pods.Log(ctx, pod, log)
		cancel()
		if err != nil {
			return ". Cannot read its log: " + quoteOutput(err.Error()), false
		}
		if line := lastLine(string(end)); line != "" && (lines == 1 || len(end) < maxLogBytes) {
			return ". Last log line: " + quoteOutput(line), true
		}
	}
	return "", false
}

// colorCodes matches the escape sequences with which programs color their output.
var colorCodes = regexp.MustCompile(`\x1b\[[0-9;:]*m`)

func lastLine(text string) string {
	text = strings.TrimSpace(colorCodes.ReplaceAllString(text, ""))
	return strings.TrimSpace(text[strings.LastIndexByte(text, '\n')+1:])
}

// maxQuoted limits the text that a container can put into a report, in characters before they are escaped.
const maxQuoted = 200

// quoteOutput returns a container's text in quotes, shortened, and with escapes for the characters that could control a terminal.
func quoteOutput(text string) string {
	quoted := fmt.Sprintf("%.*q", maxQuoted, text)
	if len([]rune(text)) > maxQuoted {
		quoted += "..."
	}
	return quoted
}

// diagnoseAside returns the full reason why a host cannot create its next pod, or else short. That pod does not exist, so the reason is
// in the host's latest event.
func diagnoseAside(pods Pods, namespace, name, host, short string) string {
	ctx, cancel := context.WithTimeout(context.Background(), podReadTimeout)
	defer cancel()
	list, err := pods.Events(ctx, namespace, "involvedObject.kind=DaemonSet,involvedObject.name="+name+",reason="+reasons.RolloutBlocked)
	if err != nil {
		return short
	}
	var latest corev1.Event
	for _, e := range list.Items {
		if e.Source.Host == host && !e.LastTimestamp.Before(&latest.LastTimestamp) {
			latest = e
		}
	}
	if len(latest.Message) <= len(short) {
		return short
	}
	return latest.Message
}

// MaxDiagnosed limits how many pods are requested for one report. The other problems keep the short reason that their hosts have sent.
const MaxDiagnosed = 10

// DiagnoseProblems replaces the truncated reasons of pod problems with diagnoses.
func (s *Status) DiagnoseProblems(pods Pods) {
	left := MaxDiagnosed
	for i := range s.Problems {
		switch p := &s.Problems[i]; {
		case left == 0:
		case p.Pod != "":
			left--
			p.ApplyDiagnosis(Diagnose(pods, p.Namespace, p.Pod))
		case p.Reason == daemonset.CodeAside.String() && !p.Consequence:
			left--
			namespace, name, _ := strings.Cut(p.DaemonSet, "/")
			p.Message = diagnoseAside(pods, namespace, name, p.Hosts[0], p.Message)
		}
	}
}

// ApplyDiagnosis replaces the message and the command with the non-empty fields of d.
func (p *Problem) ApplyDiagnosis(d Diagnosis) {
	p.Message, p.Command = cmp.Or(d.Message, p.Message), cmp.Or(d.Command, p.Command)
}

// DiagnoseHosts replaces the messages of hosts whose pod fails with diagnoses. In a large fleet it requests one pod for each reason.
func DiagnoseHosts(pods Pods, why *whyinfo.Why) {
	left, known := MaxDiagnosed, map[string]bool{}
	for i := range why.Hosts {
		h := &why.Hosts[i]
		if !HasDiagnosis(*h) || left == 0 || known[ReasonOf(*h)] {
			continue
		}
		left--
		known[ReasonOf(*h)] = len(why.Hosts) > ManyHosts
		if IsPodFailing(*h) {
			h.Message = cmp.Or(Diagnose(pods, why.Namespace, h.Pod).Message, h.Message)
		} else {
			h.Message = diagnoseAside(pods, why.Namespace, why.Name, h.Host, h.Message)
		}
	}
}

// HasDiagnosis reports whether a host's pod fails, or its next pod cannot be created.
func HasDiagnosis(h whyinfo.Host) bool {
	return IsPodFailing(h) || h.Reason == daemonset.CodeAside.String()
}
