package job

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// State is how far a host is with a Job.
type State string

// These are the states of a host.
const (
	Waiting     State = "Waiting"
	Running     State = "Running" // also between two attempts
	Rebooting   State = reasons.Rebooting
	Succeeded   State = "Succeeded"
	Failed      State = reasons.Failed
	Interrupted State = "Interrupted"     // the host began the Job, and the result is not known
	Missed      State = "Missed"          // the host did not run the Job, and will not
	NotPlaced   State = reasons.NotPlaced // the host no longer fits
	notBegun    State = ""                // only in a record: the host's turn has not begun
)

// states are indexed by daemonset.JobStatus.State. The meaning of a number never changes.
var states = [...]State{1: Waiting, Running, Rebooting, Succeeded, Failed, Interrupted, Missed, NotPlaced}

func (s State) encode() uint8 { return uint8(slices.Index(states[:], s)) }

// stateOf returns the state in a status. An unknown state counts as Running, so that other hosts wait for the host.
func stateOf(s daemonset.JobStatus) State {
	if int(s.State) < len(states) {
		return states[s.State]
	}
	return Running
}

func (s State) isInTurn() bool { return s == Running || s == Rebooting }

// IsFailure reports whether the host has used up its attempts without success.
func (s State) IsFailure() bool { return s == Failed || s == Interrupted }

// isFinal reports whether the state is a result, which does not change.
func (s State) isFinal() bool { return s == Succeeded || s == Missed || s.IsFailure() }

// Cause is why a host is in its state. The meaning of a number never changes.
type Cause uint8

const (
	causeNone Cause = iota
	causeWave
	causeNotSynced
	causeOtherJob
	causeDoorDown
	causeNewState
	causePodFailed
	causeNotStarted
	causePodLost
	causeStopped
	causeNotRequired
	causeSoaking
	causeCannotReboot
	causeNotRebooted
	causeGoingDown
	causeRecovering
	causeNoReboot
	causeNotRecovered
	causeNoRuntime
	causeCannotSave
	causeOldPod
	causeTooLate
	causeHostsDown
	causeAwaitingDaemons
	causeDaemonsLost
	causeHostLost
	causeBusy
	causeStayedBusy
	causeCheckingBefore
	causeBeforeFailed
	causeSettling
	causeCheckingAfter
	causeAfterFailed
	causeUnitFailed
	causeRelapsed
)

// causes has a word and a text for each cause. The text is followed by the detail, if there is one.
var causes = [...]struct{ word, text string }{
	causeWave:            {reasons.Wave, "waiting for its wave"},
	causeNotSynced:       {"NotSynced", "waiting until it reaches a door and has synced with its peers"},
	causeOtherJob:        {reasons.OtherReboot, "waiting for another Job that reboots hosts"},
	causeDoorDown:        {"DoorUnreachable", "this door does not reboot while another door is unreachable"},
	causeNewState:        {"NewState", "the host's state is newer than the Job, so the host cannot tell whether it has already run the Job"},
	causePodFailed:       {reasons.PodFailed, "the pod failed"},
	causeNotStarted:      {"PodNotStarted", "the pod could not start"},
	causePodLost:         {"PodLost", "the pod was deleted, or lost in a crash or shutdown, before it had a result"},
	causeStopped:         {"PodStopped", "the pod was stopped"},
	causeNotRequired:     {HostRebootNotRequired, "no reboot was required"},
	causeSoaking:         {reasons.Soaking, "its wave lasts at least until"},
	causeCannotReboot:    {"CannotReboot", "the host cannot reboot"},
	causeNotRebooted:     {"NotRebooted", "the host was not rebooted, because the Job could not continue"},
	causeGoingDown:       {"RebootRequested", "the reboot was requested"},
	causeRecovering:      {"Recovering", "the host has rebooted, and is waiting for"},
	causeNoReboot:        {reasons.RebootFailed, "the reboot was requested, but did not happen"},
	causeNotRecovered:    {"NotRecovered", "the host has rebooted, but the progress deadline passed while it was waiting for"},
	causeNoRuntime:       {reasons.ContainerdUnreachable, "the host cannot list its containers"},
	causeCannotSave:      {"CannotSave", "the host starts nothing, because it cannot write to its state file; see picket status"},
	causeOldPod:          {"OldPod", "waiting until the pod of an earlier Job of this name has stopped"},
	causeTooLate:         {"JobFinished", "the Job finished before the pod's containers could start"},
	causeHostsDown:       {"HostsDown", "the reboot waits, because other hosts use up the parallelism"},
	causeAwaitingDaemons: {"AwaitingDaemons", "no reboot is required, but the host is waiting for"},
	causeDaemonsLost:     {"DaemonsLost", "no reboot was required, but the progress deadline passed while the host was waiting for"},
	causeHostLost:        {reasons.HostLost, "the host does not reboot, because another host did not return within the progress deadline"},
	causeBusy:            {HostBusy, "the reboot is waiting for"},
	causeStayedBusy:      {"StayedBusy", "the host was not rebooted, because the progress deadline passed while it was waiting for"},
	causeCheckingBefore:  {HostCheckingBefore, "the reboot is waiting for its check to succeed"},
	causeBeforeFailed:    {reasons.CheckFailed, "the host was not rebooted, because its check did not succeed within the progress deadline"},
	causeSettling:        {"Settling", "the host has rebooted, and must stay healthy until"},
	causeCheckingAfter:   {"CheckingAfter", "the host has rebooted, and is waiting for its check to succeed"},
	causeAfterFailed:     {reasons.CheckFailed, "the host has rebooted, but its check did not succeed within the progress deadline"},
	causeUnitFailed:      {"UnitFailed", "the host has rebooted, but a systemd unit has failed"},
	causeRelapsed:        {HostRelapsed, "a systemd unit or a daemon has failed after the host's turn"},
}

func (c Cause) word() string {
	if int(c) < len(causes) {
		return causes[c].word
	}
	return reasons.Unknown
}

// hasEnd reports whether the detail of the cause is the time at which it ends.
func (c Cause) hasEnd() bool { return c == causeSoaking || c == causeSettling }

// end returns when the cause ends; zero if it has no end.
func (c Cause) end(detail string) (at time.Time) {
	if c.hasEnd() {
		at, _ = time.Parse(time.RFC3339, detail) // zero if it is invalid
	}
	return at
}

// text returns the sentence that users see for a cause and its detail.
func (c Cause) text(detail string) string {
	endsWithDetail := c.hasEnd() || c.listsActivity() || c.listsDaemons()
	switch {
	case int(c) >= len(causes):
		return joinReason(fmt.Sprintf("unknown reason %d, reported by a newer picketd", c), detail)
	case endsWithDetail:
		return causes[c].text + " " + detail
	case c == causeCannotReboot:
		detail = cmp.Or(rebootObstacles[detail], detail)
	}
	return joinReason(causes[c].text, detail)
}

// shortDetail returns the part of a detail that is sent to other hosts. A status has no room for the message after a
// pod's reason, or for a list of daemons.
func (c Cause) shortDetail(detail string) string {
	reason, _, _ := strings.Cut(detail, ": ")
	isAboutPod := c == causePodFailed || c == causeNotStarted || c == causeStopped
	listsUnits := c == causeUnitFailed || c == causeRelapsed
	switch {
	case c == causeCannotReboot:
		return briefObstacle(detail, reason)
	case isAboutPod && !strings.Contains(reason, " "):
		return reason
	case c.listsActivity():
		activity, _, _ := strings.Cut(detail, " (")
		return activity
	case listsUnits:
		detail = strings.ReplaceAll(detail, ".service", "") // systemctl adds it
	}

	isList := c.listsDaemons() || listsUnits
	first, _, several := strings.Cut(detail, ", ")
	if isList && several {
		return first[strings.IndexByte(first, '/')+1:] + " and more"
	}
	return detail
}

// listsActivity reports whether the detail is an activity that a shutdown would interrupt.
func (c Cause) listsActivity() bool { return c == causeBusy || c == causeStayedBusy }

// listsDaemons reports whether the detail is what the host lacks to be back in service.
func (c Cause) listsDaemons() bool {
	return slices.Contains([]Cause{causeRecovering, causeNotRecovered, causeAwaitingDaemons, causeDaemonsLost}, c)
}

// isFailedReboot reports whether the host did not return to service in its turn, or may still go down.
func (c Cause) isFailedReboot() bool {
	return slices.Contains([]Cause{causeNoReboot, causeNotRecovered, causeDaemonsLost, causeAfterFailed, causeUnitFailed, causeRelapsed}, c)
}
