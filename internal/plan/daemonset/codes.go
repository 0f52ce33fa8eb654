package daemonset

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// Code is the compact reason why a host is not available or not up to date. The meaning of a number never changes. A host that receives an
// unknown code shows its number. The numbers 42 and 60 are reserved: earlier releases have used them.
type Code uint8

// The codes. From CodeContainerCreating on, their names are Kubernetes' own.
const (
	CodeNone Code = 0

	// Not placed.
	CodeDeleted            Code = 1
	CodeNodeName           Code = 2
	CodeOS                 Code = 3
	CodeNodeSelector       Code = 4
	CodeAffinity           Code = 5
	CodeAffinityUnreadable Code = 6
	CodeTaint              Code = 7
	CodeEvicted            Code = 8
	CodeStopped            Code = 9

	// Placed and not available.
	CodeNoPod       Code = 16
	CodeTerminating Code = 17
	CodeFinished    Code = 18
	CodeNotReady    Code = 19 // no reason is known
	CodeOther       Code = 20 // the pod has a reason without a code
	CodeMinReady    Code = 21
	CodeProbe       Code = 22
	CodeFailedLate  Code = 23 // the pod is ready or missing, and has not recovered yet
	CodeFirstPod    Code = 24 // the host is newly placed and its wave is open, but the update waits
	CodeCutOff      Code = 25 // the host is a canary, and has stopped its new pod because it had lost contact

	// Not up to date or, without a pod, why none is created.
	CodeReplacing  Code = 32
	CodePaused     Code = 33
	CodeOnDelete   Code = 34
	CodeSurging    Code = 35
	CodeOthersHere Code = 36
	CodeNoRevision Code = 37
	CodeSurgeFails Code = 38
	CodeRemoval    Code = 39 // like CodeWave, for a host that loses its pod in the last wave

	// Why this host waits for another one, see Turn.
	CodeUnheard        Code = 40
	CodeFailed         Code = 41
	CodeUnacknowledged Code = 43
	CodeUpdating       Code = 44
	CodeUnavailable    Code = 45
	CodeBefore         Code = 46
	CodeReturned       Code = 47
	CodeStranger       Code = 48
	CodeHalted         Code = 49
	// CodeAwaitingTurn is sent instead of some of these codes, see Status.WithoutBlockers.
	CodeAwaitingTurn Code = 55

	// Why the host itself cannot start its update.
	CodeRaising   Code = 56
	CodePreparing Code = 57
	CodeAside     Code = 58
	CodeWave      Code = 59

	// The pod is available and up to date, but its wave is still soaking.
	CodeSoaking Code = 61
	// The soak time is over, but the comparison with the old pod has no result yet, or shows an anomaly.
	codeComparing Code = 31
	codeAnomaly   Code = 63

	// CodeWindow is never sent: receivers derive that the host waits for the maintenance window.
	CodeWindow Code = 62

	// Why a container waits.
	CodeContainerCreating          Code = 64
	CodePodInitializing            Code = 65
	CodeCrashLoopBackOff           Code = 66
	CodeErrImagePull               Code = 67
	CodeImagePullBackOff           Code = 68
	CodeErrImageNeverPull          Code = 69
	CodeInvalidImageName           Code = 70
	CodeCreateContainerConfigError Code = 71
	CodeCreateContainerError       Code = 72
	CodeRunContainerError          Code = 73
	CodePostStartHookError         Code = 74

	// Why a container terminated, if it was not restarted.
	CodeCompleted     Code = 96
	CodeError         Code = 97
	CodeOOMKilled     Code = 98
	CodeStartError    Code = 99
	CodeUnknown       Code = 100
	CodeLogWriterLost Code = 101
)

// codeInfo has a code's name and its message for users.
type codeInfo struct {
	name string
	text func(w messageArgs) string
}

var codeInfos = [...]codeInfo{
	CodeDeleted:  {reasons.Deleted, fixedText("the DaemonSet was deleted")},
	CodeNodeName: {reasons.NodeName, detailText("spec.nodeName selects ", "")},
	CodeOS: {reasons.OS, func(w messageArgs) string {
		return "spec.os.name requires " + w.detail + withPrefix(", but the host runs ", w.localDetail)
	}},
	CodeNodeSelector:       {reasons.NodeSelector, detailText("node selector ", " does not match")},
	CodeAffinity:           {reasons.NodeAffinity, detailText("required node affinity does not match: ", "")},
	CodeAffinityUnreadable: {reasons.NodeAffinityUnreadable, detailText("required node affinity cannot be read: ", "")},
	CodeTaint:              {reasons.Taint, detailText("taint ", " is not tolerated")},
	CodeEvicted: {reasons.Evicted, func(w messageArgs) string {
		limit := w.localDetail
		if limit == "" {
			limit = "a limited time"
		}
		return "taint " + w.detail + " is tolerated for " + limit + " only; no pod runs on this host until the taint is removed"
	}},
	CodeStopped: {reasons.Stopped, func(w messageArgs) string { return cmp.Or(w.localDetail, "stopped by a user") }},

	CodeNoPod:       {reasons.NoPod, fixedText("no pod is running yet")},
	CodeTerminating: {reasons.Terminating, func(w messageArgs) string { return "pod " + w.pod + " is terminating" }},
	CodeFinished: {reasons.Finished, func(w messageArgs) string {
		return "pod " + w.pod + " is " + string(w.status.Phase) + "; the next attempt" + w.parenthesize("", " so far") + " is at " + w.detail
	}},
	CodeNotReady: {reasons.NotReady, func(w messageArgs) string { return w.notReadyMessage("", "") }},
	CodeOther:    {reasons.Other, func(w messageArgs) string { return w.notReadyMessage(w.detail, "") }},
	CodeMinReady: {reasons.MinReadySeconds, func(w messageArgs) string {
		return "pod " + w.pod + " is ready and counts as available at " + w.detail + w.parenthesize("minReadySeconds ", "")
	}},

	CodeProbe: {reasons.ReadinessProbe, func(w messageArgs) string { return w.notReadyMessage("its readiness probe fails", w.localDetail) }},
	CodeFailedLate: {reasons.FailedAfterUpdate, func(w messageArgs) string {
		if !w.status.HasPod {
			return "no pod is running yet: the previous pod failed after its update"
		}
		return "pod " + w.pod + " failed after its update, and has not stayed ready for long enough since then"
	}},

	CodeFirstPod: {reasons.FirstPod, detailText("no pod is running yet: ", "")},
	CodeCutOff:   {reasons.CutOff, fixedText("the host lost contact with the other hosts while it ran the new pod, so it has stopped that pod")},

	CodeRemoval: {reasons.Removal, func(w messageArgs) string { return "the update removes pod " + w.pod + " in the last wave" }},
	CodeReplacing: {reasons.Replacing, func(w messageArgs) string {
		return "pod " + w.pod + " of an older revision is being replaced"
	}},
	CodePaused:   {reasons.Paused, delayedText("the update is paused by the annotation " + AnnotationPaused)},
	CodeOnDelete: {reasons.OnDelete, delayedText("the update strategy is OnDelete: the pod is replaced when it is deleted")},
	CodeSurging: {reasons.Surging, func(w messageArgs) string {
		return w.delayedMessage("waiting for the pod" + withPrefix(" ", w.localDetail) + " of the new revision to become available")
	}},
	CodeSurgeFails: {reasons.SurgePodFails, func(w messageArgs) string {
		return w.delayedMessage("the new pod that runs next to it (maxSurge) is not becoming ready: " + w.detail + w.parenthesize("pod ", ""))
	}},
	CodeOthersHere: {reasons.OthersHere, delayedText("waiting for the DaemonSet's other pods on this host to terminate")},
	CodeNoRevision: {reasons.NoRevision, delayedText("the DaemonSet has no revision history")},

	CodeUnheard:        waitCode(reasons.Unheard, "which has not reported on this DaemonSet yet"),
	CodeFailed:         waitCode(reasons.Failed, "which is unreachable; if it is permanently gone, remove it with picket delete node"),
	CodeUnacknowledged: waitCode(reasons.Unacknowledged, "which has not acknowledged this update yet"),
	CodeUpdating:       waitCode(reasons.Updating, "which is being updated"),
	CodeUnavailable:    waitCode(reasons.Unavailable, "which has no available pod"),
	CodeBefore:         waitCode(reasons.Before, "which is earlier in the update order"),
	CodeReturned:       waitCode(reasons.Returned, "which can no longer be skipped: it is reachable again, or it had already received the new version"),
	CodeStranger:       waitCode(reasons.Stranger, "which does not have this host in its member list yet"),
	CodeHalted:         waitCode(reasons.Halted, "whose update is stuck, so the rollout is halted"),

	CodeAwaitingTurn: {reasons.AwaitingTurn, delayedText("waiting for its turn")},

	CodeRaising:   {reasons.Raising, delayedText("waiting for all hosts to acknowledge this host again")},
	CodePreparing: {reasons.Preparing, delayedText("the new pod is being prepared")},
	CodeAside: {reasons.Aside, func(w messageArgs) string {
		return w.delayedMessage("the new pod cannot be created" + withPrefix(": ", w.detail) + withPrefix(": ", w.localDetail))
	}},

	CodeWave: {reasons.Wave, func(w messageArgs) string {
		return w.delayedMessage("this host is in wave " + strings.Replace(w.detail, "/", " of ", 1))
	}},
	CodeSoaking:   {reasons.Soaking, detailText("this host's wave lasts at least until ", "")},
	codeComparing: {reasons.Comparing, fixedText("this host's wave lasts until the new pod has been compared with the old pod")},
	codeAnomaly:   {reasons.Anomaly, anomalyText},
	CodeWindow:    {reasons.Window, func(w messageArgs) string { return w.delayedMessage(w.detail) }},

	CodeContainerCreating:          containerCode(reasons.ContainerCreating),
	CodePodInitializing:            containerCode(reasons.PodInitializing),
	CodeCrashLoopBackOff:           containerCode(reasons.CrashLoopBackOff),
	CodeErrImagePull:               containerCode(reasons.ErrImagePull),
	CodeImagePullBackOff:           containerCode(reasons.ImagePullBackOff),
	CodeErrImageNeverPull:          containerCode(reasons.ErrImageNeverPull),
	CodeInvalidImageName:           containerCode(reasons.InvalidImageName),
	CodeCreateContainerConfigError: containerCode(reasons.CreateContainerConfigError),
	CodeCreateContainerError:       containerCode(reasons.CreateContainerError),
	CodeRunContainerError:          containerCode(reasons.RunContainerError),
	CodePostStartHookError:         containerCode(reasons.PostStartHookError),

	CodeCompleted:     containerCode(reasons.Completed),
	CodeError:         containerCode(reasons.Error),
	CodeOOMKilled:     containerCode(reasons.OOMKilled),
	CodeStartError:    containerCode(reasons.StartError),
	CodeUnknown:       containerCode(reasons.Unknown),
	CodeLogWriterLost: containerCode(reasons.LogWriterLost),
}

// String returns the code's name, in one word.
func (c Code) String() string {
	switch {
	case c == CodeNone:
		return "None"
	case c.isKnown():
		return codeInfos[c].name
	}
	return "Code" + strconv.Itoa(int(c))
}

func (c Code) isKnown() bool { return int(c) < len(codeInfos) && codeInfos[c].text != nil }

// namesWave reports whether the detail is the wave that the host waits for.
func (c Code) namesWave() bool { return c == CodeWave || c == CodeRemoval }

// isContainerReason reports whether the code's name is the reason of a container's state, as kubectl shows it.
func (c Code) isContainerReason() bool { return c >= CodeContainerCreating && c.isKnown() }

// isError reports whether a new pod with this code has an error, so that it will not become ready by waiting alone.
func (c Code) isError() bool {
	switch c {
	case CodeFinished, CodeOther:
		return true
	case CodeContainerCreating, CodePodInitializing:
		return false // every pod passes through these states
	}
	return c.isContainerReason()
}

// codeOf returns the code of a container's reason.
func codeOf(reason string) (Code, bool) {
	for c := CodeContainerCreating; int(c) < len(codeInfos); c++ {
		if c.isKnown() && codeInfos[c].name == reason {
			return c, true
		}
	}
	return CodeOther, false
}
