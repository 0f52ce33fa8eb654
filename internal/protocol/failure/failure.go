// Package failure describes why an update of a DaemonSet has failed. Doors store a Failure, and clients show it.
package failure

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/text/shortlist"
)

// These conditions of a DaemonSet exist only while they are true.
const (
	// ConditionFailed has a Failure as its message, and the State of that Failure as its reason.
	ConditionFailed appsv1.DaemonSetConditionType = reasons.UpdateFailed
	// ConditionAtRisk reports when a new pod that is in trouble fails the update, and what happens then.
	ConditionAtRisk appsv1.DaemonSetConditionType = reasons.UpdateAtRisk
	// ConditionHostsAway reports that an update is complete on all reachable hosts, and lists the others.
	ConditionHostsAway appsv1.DaemonSetConditionType = reasons.HostsAway
	// ConditionBothFail reports that pods still fail after a rollback.
	ConditionBothFail appsv1.DaemonSetConditionType = reasons.BothVersionsFail
)

// BothFail returns the reason of ConditionBothFail; "" if the status lacks that condition.
func BothFail(s appsv1.DaemonSetStatus) string {
	return statusof.DaemonSet(s, ConditionBothFail).Reason
}

// ReturnMessage explains a revision that a door has made current again after its rollback.
const ReturnMessage = "picket has returned to it, because most pods failed after its rollback"

// Exited is a reason of a Cause. picket's other reasons are Evicted, NotReady, CheckFailed and CutOff of package reasons. The rest are
// Kubernetes' reasons of a container, such as OOMKilled or ErrImagePull.
const Exited = "Exited"

// Outlook is the content of ConditionAtRisk; zero if no new pod is in trouble.
type Outlook struct {
	Since   time.Time // when the trouble began
	Message string
	// Undecided is set, without a Message, if the update has halted but no host blames the revision, as during an outage of a backend.
	Undecided bool
}

// Failure is one failed attempt to roll out a revision.
type Failure struct {
	// State is not stored, because it follows from the DaemonSet.
	State string `json:"state,omitempty"`
	// Revision is the number of the attempt. A retry has the same hash and a higher number.
	Revision     int64     `json:"revision"`
	RevisionHash string    `json:"revisionHash"`
	At           time.Time `json:"at"`
	Host         string    `json:"host"` // the first host that failed
	// Again is set if the attempt is a retry, and no canary had passed. The failure then stands even if the pod recovers.
	Again bool `json:"again,omitempty"`
	Cause
	// Check has the results of the hosts that failed the check of their wave.
	Check []wavecheck.Result `json:"check,omitempty"`
}

// Cause is what went wrong with a pod. All hosts receive it, so it is stored without text from a container.
type Cause struct {
	Reason    string `json:"reason"`
	Pod       string `json:"pod,omitempty"` // "" if the pod was never created
	Container string `json:"container,omitempty"`
	ExitCode  *int32 `json:"exitCode,omitempty"`
	Signal    int32  `json:"signal,omitempty"`
	Message   string `json:"message,omitempty"`
}

// SetExit sets the exit code, and the signal that it stands for by the convention of shells and container runtimes.
func (c *Cause) SetExit(code int32) {
	const signalBase, lastSignal = 128, 64
	c.ExitCode, c.Signal = &code, 0
	if code > signalBase && code <= signalBase+lastSignal {
		c.Signal = code - signalBase
	}
}

// TookPodDown reports whether the revision has run. An image or an object that is missing harms no host, and may exist by now.
func (c Cause) TookPodDown() bool {
	missing := slices.Contains([]string{reasons.ErrImagePull, reasons.ErrImageNeverPull, reasons.InvalidImageName, reasons.CreateContainerConfigError}, c.Reason)
	return !missing && (c.Pod != "" || c.ExitCode != nil || slices.Contains([]string{reasons.Evicted, reasons.NotReady, reasons.CheckFailed, reasons.CutOff}, c.Reason))
}

// HostAdvice replaces the advice to correct a manifest if a pod could not be set up.
const HostAdvice = "No container has started, so the cause may be a fault of the host. Fix the cause, and try again"

// MayBeHostFault reports whether the host could not set up the pod, for another reason than a wrong image or a missing object.
func (c Cause) MayBeHostFault() bool {
	return slices.Contains([]string{
		reasons.FailedCreatePodSandBox, reasons.ContainerCreating,
		reasons.ContainerdUnavailable, reasons.NotStarted, reasons.DeadlineExceeded, corev1.PodReasonUnschedulable,
	}, c.Reason)
}

// maxText limits each text of a Cause, in characters.
const maxText = 500

// Printable returns the cause with texts of one line and a limited length. They come from runtimes, registries and plain hosts.
func (c Cause) Printable() Cause {
	for _, text := range []*string{&c.Reason, &c.Pod, &c.Container, &c.Message} {
		words := strings.FieldsFunc(*text, func(r rune) bool { return r == ' ' || !strconv.IsPrint(r) })
		*text = strings.Join(words, " ")
		if runes := []rune(*text); len(runes) > maxText {
			*text = string(runes[:maxText]) + "…"
		}
	}
	return c
}

// String returns a text such as "container main exited with code 137 (signal 9, OOMKilled)".
func (c Cause) String() string {
	text := c.Reason
	switch {
	case c.ExitCode != nil:
		text = c.describeExit()
	case c.Reason == reasons.Evicted:
		text = "the pod was evicted"
	case c.Reason == reasons.NotReady:
		text = "the pod was not ready"
	case c.Reason == reasons.ContainerCreating, c.Reason == reasons.FailedCreatePodSandBox:
		text = "the pod could not be set up"
	case c.Reason == reasons.CutOff:
		text = "the host lost contact with the other hosts while it ran the pod"
	}
	if c.Message != "" {
		text += ": " + c.Message
	}
	return text
}

func (c Cause) describeExit() string {
	subject := "a container"
	if c.Container != "" {
		subject = "container " + c.Container
	}
	var details []string
	if c.Signal != 0 {
		details = append(details, fmt.Sprint("signal ", c.Signal))
	}
	if c.Reason != Exited {
		details = append(details, c.Reason)
	}
	text := fmt.Sprintf("%s exited with code %d", subject, *c.ExitCode)
	if len(details) > 0 {
		text += " (" + strings.Join(details, ", ") + ")"
	}
	return text
}

// String returns a text such as "revision 2 failed on host-01: container main exited with code 78".
func (f Failure) String() string {
	if f.Reason != reasons.CheckFailed {
		return fmt.Sprintf("revision %d failed on %s: %s", f.Revision, f.Host, f.Cause)
	}
	const maxNamed = 3
	values := make([]string, len(f.Check))
	for i, r := range f.Check {
		values[i] = r.Value + " on " + r.Host
	}
	text := fmt.Sprintf("revision %d failed its check: the query returned %s", f.Revision, shortlist.Sentence.Join(values, maxNamed))
	if f.Message != "" {
		text += ": " + f.Message
	}
	return text
}

// OfCheck returns the failure that a round of a check shows, without its revision.
func OfCheck(round wavecheck.Round) Failure {
	f := Failure{At: round.At, Cause: Cause{Reason: reasons.CheckFailed}}
	for _, r := range round.Hosts {
		if r.Failing {
			f.Host, f.Message = cmp.Or(f.Host, r.Host), cmp.Or(f.Message, r.Cause)
			f.Check = append(f.Check, wavecheck.Result{Host: r.Host, Outcome: r.Outcome, Value: r.Value})
		}
	}
	return f
}
