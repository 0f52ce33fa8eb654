package daemonset

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/verdict"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/text/shortlist"
)

// maxHostsNamed limits how many hosts one sentence lists.
const maxHostsNamed = 3

// describeRollout describes the progress of the rollout in one sentence, with a command that lets a blocked one continue.
func (b whyBuilder) describeRollout() whyinfo.Rollout {
	s := b.ds.Status
	r := whyinfo.Rollout{Desired: s.DesiredNumberScheduled, Updated: b.judgment.UpToDate, Available: s.NumberAvailable}
	r.RevisionHash, r.Revision = b.currentRevision()
	r.Files = revisionmeta.FilesOfChange(b.ds, b.history)
	r.TurnSeconds = b.averageTurn().Seconds()
	r = b.describeState(r)
	if r.State == reasons.Progressing && b.course.Update.Kind == revisionmeta.Change {
		_, r.Undo = b.undoAdvice()
	}

	unstable := b.matchingHosts((*Status).isUnstable)
	if len(unstable) > 0 {
		r.Message += "; unstable on " + Named(unstable)
	}
	if b.judgment.Current.Reason != reasons.AnomalyHeld { // otherwise the message has the hosts already
		r.Message += withPrefix("; anomaly on ", Named(b.matchingHosts((*Status).isAnomalous)))
	}
	if b.judgment.Verdict.State == verdict.RolledBack {
		return b.describeFailure(r)
	}
	r.Message += b.rolledBack()
	return b.describeDelay(r)
}

// averageTurn returns how long the hosts that have measured it need to replace a pod; 0 if none has.
func (b whyBuilder) averageTurn() time.Duration {
	var sum, count time.Duration
	for i := range b.statuses {
		if s := &b.statuses[i]; s.Placed && s.LastTurn > 0 {
			sum += s.LastTurn
			count++
		}
	}
	return (sum / max(count, 1)).Truncate(turnUnit)
}

// describeState adds the verdict about the current revision. The statuses only refine it: hosts that reboot are expected back, and a fault
// does not block an update while other hosts still take their turns.
func (b whyBuilder) describeState(r whyinfo.Rollout) whyinfo.Rollout {
	v := b.judgment.Current
	counted := fmt.Sprintf("%d of %d pods are updated", b.ds.Status.UpdatedNumberScheduled, r.Desired)
	if b.judgment.Verdict.State == verdict.RolledBack {
		counted = fmt.Sprintf("%d of %d pods have the restored revision", b.ds.Status.UpdatedNumberScheduled, r.Desired)
	}
	wave := b.course.describePosition(b.wavePosition())
	why, command := b.describeBlocker(wave)

	r.State = v.Rollout()
	switch {
	case v.State == verdict.NoHosts:
		// noHosts has the message.
	case v.IsCompleteEverywhere():
		r.Message = fmt.Sprintf("complete: %s to revision %d and available", counted, r.Revision)
	case v.State == verdict.WaitingForRegistry:
		r.Message = "blocked: " + waitsForRegistry
	case v.State == verdict.Paused:
		r.Message, r.Command = "paused: "+counted, rolloutCommand(b.ds, "resume")
	case v.State == verdict.Held && why != "":
		r.Message, r.Command = "held: "+counted+"; "+why, command
	case v.State == verdict.WaitingForWindow && b.course.Window.Closed:
		r.Message = "waiting: " + counted + "; " + b.course.Window.Message
		r.Command = rolloutCommand(b.ds, "resume") + " --ignore-window  # only if the update cannot wait"
	case why != "":
		r.Message, r.Command = "blocked: "+counted+"; "+why+withPrefix("; the change came from ", r.Files), command
	case b.waitsOnlyForReboots():
		r.State = reasons.WaitingForReboot
		r.Message = fmt.Sprintf("%d of %d pods are available%s", r.Available, r.Desired, b.describeReboots())
	case v.State == verdict.Complete:
		r.Message = fmt.Sprintf("complete: %s to revision %d; %s", counted, r.Revision, b.judgment.Away.Message)
	case v.State == verdict.OutOfReach:
		r.Message = counted + ", but " + b.judgment.Away.Message
	case v.State == verdict.WaitingForDelete:
		r.Message, r.Command = counted+"; the other pods are replaced when you delete them (OnDelete)", b.deleteOldPod()
	default:
		r.State = reasons.Progressing
		r.Message = counted + cmp.Or(withPrefix("; ", wave), b.describeProgress()) + b.describeReboots()
	}
	return r
}

// describeFailure describes an update that was rolled back. r describes the rollout of the restored revision.
func (b whyBuilder) describeFailure(r whyinfo.Rollout) whyinfo.Rollout {
	r.Restored = b.ds.Status.UpdatedNumberScheduled

	failed := "the update"
	number := b.revisionNumber(b.ds.Annotations[revisionmeta.AnnotationFailed])
	if number > 0 {
		failed = fmt.Sprintf("revision %d", number)
	}
	if r.State == reasons.Complete && len(b.history) > 0 {
		restored := revisionmeta.DescribeRestored(b.history[len(b.history)-1])
		r.Message = fmt.Sprintf("%d of %d pods run %s", r.Available, r.Desired, restored) + withPrefix("; ", b.judgment.Away.Message)
	}
	r.State, r.Message = reasons.RolledBack, failed+" failed and was rolled back"+withPrefix("; ", r.Message)
	switch both := statusof.DaemonSet(b.ds.Status, failure.ConditionBothFail); {
	case both.Message != "" && number > 0:
		r.Message += "; " + both.Message
		r.Command = fmt.Sprintf("%s --to-revision=%d  # tries the change again; or apply a corrected version", rolloutCommand(b.ds, "undo"), number)
	case r.Command != "":
		// The rollback itself needs a user, and its command comes first.
	case r.Files != "" && b.course.Failure != nil && b.course.Failure.MayBeHostFault():
		r.Message += ". " + failure.HostAdvice
	case r.Files != "":
		r.Message += ". " + revisionmeta.CorrectFiles(r.Files)
	case b.ds.Annotations[revisionmeta.AnnotationSkipped] != "": // accepting would leave the object outdated
		r.Command = "picket apply -f FILE  # the corrected ConfigMap or Secret, and the DaemonSet if it has changed too"
	default:
		r.Command = revisionmeta.AcceptCommand(b.ds) + "  # accepts the restored revision; or apply a corrected version"
	}
	return r
}

// waitsOnlyForReboots reports whether hosts are rebooting, and all other hosts are up to date and available.
func (b whyBuilder) waitsOnlyForReboots() bool {
	if !anyStatus(b.statuses, (*Status).isAwayForReboot) {
		return false
	}
	isAwaitedOtherwise := func(w *Status) bool {
		if w.isAwayForReboot() {
			return false
		}
		isDone := w.Updated && w.Available && w.Silent == ""
		isUnfinished := w.Placed && !isDone
		return isUnfinished || isBehind(b.ds, w)
	}
	return !anyStatus(b.statuses, isAwaitedOtherwise)
}

func (b whyBuilder) describeReboots() string {
	return withPrefix("; rebooting: ", Named(b.matchingHosts((*Status).isAwayForReboot)))
}

// rolledBack returns a text if a rollback has halted too. Otherwise a rollback that the user has accepted is no news.
func (b whyBuilder) rolledBack() string {
	if b.course.Update.Kind != revisionmeta.Rollback || b.judgment.Current.State != verdict.Halted {
		return ""
	}
	return fmt.Sprintf("; rolled back from revision %d, which failed", b.revisionNumber(b.course.Update.From))
}

// notRolledBack returns why an automatic rollback does not happen although the DaemonSet asks for it.
func (b whyBuilder) notRolledBack() string {
	if !rollsBack(b.ds) {
		return ""
	}
	_, whyNot := RollbackTarget(b.ds, b.history, b.course.Update, b.statuses)
	if whyNot != "" {
		return ", and automatic rollback is not possible: " + whyNot
	}
	return ""
}

// describeBlocker returns what blocks the rollout, and a command that helps: undo for a revision that cannot run, deletion for a host that
// failed in its turn. why is "" if nothing blocks it or other hosts are still updating. wave describes the current wave.
func (b whyBuilder) describeBlocker(wave string) (why, command string) {
	stuck := func(w *Status) bool { return isStuck(b.ds, w) }
	switch reason := b.judgment.Current.Reason; {
	case reason == reasons.HostStuck && anyStatus(b.statuses, stuck): // the condition may be a moment older than the statuses
		hint, command := b.undoAdvice()
		hosts := Named(b.matchingHosts(stuck))
		crash := describeCrash(b.ds, b.statuses)
		failure := "the new pod on " + hosts + " did not become available in time"
		switch {
		case hasCutoff(b.ds, b.statuses):
			failure = hosts + " lost contact with the other hosts while it ran the new pod"
		case crash != "":
			failure = crash + " on " + hosts
		case hasLateFailure(b.ds, b.statuses):
			failure = "the new pod on " + hosts + " did not stay available"
		}
		return failure + b.notRolledBack() + hint, command
	case reason == reasons.CheckFailed:
		hint, command := b.undoAdvice()
		return wave + b.notRolledBack() + hint, command
	case reason == reasons.RemovalHeld:
		_, undo := b.undoAdvice()
		return removalMessage(b.ds), cmp.Or(undo, "picket apply -f FILE") + "  # to remove the pods instead, run: " + promoteCommand(b.ds)
	case reason == reasons.AnomalyHeld:
		return b.describeAnomalyHold()
	case len(b.updatingHosts()) > 0:
		// The update still makes progress, so the remaining reasons do not block it yet.
	case reason == reasons.CheckNotPassed, reason == reasons.WaveHeld && b.course.isCheckInDoubt():
		_, undo := b.undoAdvice()
		if undo != "" {
			return wave, undo + "  # if the new pod is the cause; to end the wave without its check, run: " + promoteCommand(b.ds)
		}
		return wave, promoteCommand(b.ds) + "  # ends the wave without its check"
	case reason == reasons.HostLost:
		lost := b.matchingHosts(lostHosts(b.ds, b.statuses))
		if len(lost) > 0 { // otherwise the hosts' statuses are newer than the DaemonSet's
			return b.describeLostHosts(lost)
		}
	case reason == reasons.HostUnavailable:
		return "waiting for hosts whose pod is not available: " + Named(b.matchingHosts(failingHosts(b.ds, b.statuses, b.course.Stage))), ""
	case reason == reasons.HostBehind:
		late := b.matchingHosts(isLate)
		if len(late) > 0 {
			return b.describeLateHosts(late)
		}
	case reason == reasons.CannotMakePod:
		isAside := (*Status).cannotUpdate
		hint := ""
		if b.ds.Status.UpdatedNumberScheduled == 0 { // otherwise the cause is the host, not the revision
			hint, command = b.undoAdvice()
		}
		return Named(b.matchingHosts(isAside)) + " cannot create the new pod" + hint, command
	case reason == reasons.WaveHeld:
		return wave, promoteCommand(b.ds)
	case reason == reasons.WaveStuck && wave != "":
		return b.describeStuckWave(wave)
	case reason == reasons.WaveStuck:
		return wave, ""
	}
	return "", ""
}

// describeLostHosts also says if the reachable hosts are too few to begin a wave, which needs a majority.
func (b whyBuilder) describeLostHosts(lost []string) (why, command string) {
	const maxDeleted = 10 // in one command
	excess := b.excessHosts()
	if len(excess) == 0 || b.course.Stage.Waves == 0 || anyStatus(b.statuses, func(w *Status) bool { return w.Updating }) {
		return "waiting for unreachable hosts that may come back: " + Named(lost), "picket delete node " + lost[0] + "  # only if the host is permanently gone"
	}
	silent := b.matchingHosts(func(w *Status) bool { return w.Silent != "" })
	return fmt.Sprintf("only a majority begins a wave, but %d of %d hosts are unreachable: %s. Bring them back, or delete %d of them",
			len(silent), len(b.statuses), Named(silent), len(excess)),
		"picket delete node " + strings.Join(excess[:min(len(excess), maxDeleted)], " ") + "  # only hosts that are permanently gone"
}

// excessHosts returns the first unreachable hosts without which the reachable hosts are a majority, as Turn.isMajority counts it.
func (b whyBuilder) excessHosts() (excess []string) {
	lead := len(b.statuses) - 2*len(b.matchingHosts(func(w *Status) bool { return w.Silent != "" }))
	first := 0 // of the hosts that remain
	for i, w := range b.statuses {
		winsTie := lead == 0 && b.statuses[first].Silent == ""
		if lead > 0 || winsTie {
			break
		}
		if w.Silent == "" || w.HostRebooting || w.Unheard { // an unheard host may be alive, and lack only its containerd
			continue
		}
		excess = append(excess, w.Node)
		lead++
		if i == first {
			first++
		}
	}
	return excess
}

// describeLateHosts advises no deletion if most hosts are late, because this host is then the likely cause.
func (b whyBuilder) describeLateHosts(late []string) (why, command string) {
	reachable := b.matchingHosts(func(w *Status) bool { return w.Silent == "" })
	if 2*len(late) > len(reachable) {
		return "most hosts are reachable but have not confirmed the change: " + Named(late) + "; check the connections of the host that you have asked",
			"picket status  # lists the connections that fail; meanwhile, apply changes on another door"
	}
	return "waiting for hosts that are reachable but have not applied the change: " + Named(late) + "; check their picketd logs",
		"picket delete node " + late[0] + "  # continues without the host, and deletes its labels; picket admit adds it again"
}

// undoAdvice returns the command that restores the last revision that has not failed, or a hint if that would not help.
func (b whyBuilder) undoAdvice() (hint, command string) {
	if b.course.Update.Kind == revisionmeta.Restart {
		return "; only the configuration has changed, and its earlier contents cannot be restored, so fix it and apply it again", ""
	}
	switch to := revisionmeta.UndoTarget(b.ds, withLateOutcomes(b.history, b.statuses)); {
	case to == nil:
		return "", ""
	case leadsToCurrent(b.history, to):
		return "; apply a corrected Secret", ""
	case to.Name != b.history[len(b.history)-2].Name:
		return "", fmt.Sprintf("%s --to-revision=%d", rolloutCommand(b.ds, "undo"), to.Revision)
	}
	return "", rolloutCommand(b.ds, "undo")
}

// updatingHosts returns the reachable hosts that are in their turn.
func (b whyBuilder) updatingHosts() []string {
	return b.matchingHosts(func(w *Status) bool { return w.Updating && w.Silent == "" })
}

// describeProgress returns a text with the hosts that are updating, or with those that the rollout waits for.
func (b whyBuilder) describeProgress() string {
	unheard := b.matchingHosts(func(w *Status) bool { return isBehind(b.ds, w) && w.Silent == "" })
	missing := b.matchingHosts(func(w *Status) bool {
		isAvailable := w.Available && w.Silent == ""
		return w.Placed && !isAvailable
	})
	switch updating := b.updatingHosts(); {
	case len(updating) == 1:
		return "; " + updating[0] + " is updating"
	case len(updating) > 1:
		return "; " + Named(updating) + " are updating"
	case len(unheard) > 0:
		return "; " + hostsHave(unheard) + " not acknowledged the latest change yet"
	case len(missing) > 0:
		return fmt.Sprintf(", %d available; not available: %s", b.ds.Status.NumberAvailable, Named(missing))
	}
	return ""
}

// hostsHave returns "host-01 has" for one host, "... have" for several.
func hostsHave(names []string) string {
	if len(names) == 1 {
		return names[0] + " has"
	}
	return Named(names) + " have"
}

// deleteOldPod returns the command that deletes the first old pod, which OnDelete waits for.
func (b whyBuilder) deleteOldPod() string {
	for _, w := range b.statuses {
		if w.hasPlacedPod() && !w.Updated && w.Silent == "" {
			return "picket delete pod " + PodName(b.ds.Name, w.PodUID) + inNamespace(b.ds)
		}
	}
	return ""
}

func rolloutCommand(ds *appsv1.DaemonSet, verb string) string {
	return "picket rollout " + verb + " ds/" + ds.Name + inNamespace(ds)
}

// promoteCommand returns the command that ends the open wave.
func promoteCommand(ds *appsv1.DaemonSet) string { return rolloutCommand(ds, "promote") }

func inNamespace(ds *appsv1.DaemonSet) string {
	if ds.Namespace == metav1.NamespaceDefault {
		return ""
	}
	return " -n " + ds.Namespace
}

func (b whyBuilder) matchingHosts(match func(*Status) bool) []string {
	var names []string
	for i := range b.statuses {
		w := &b.statuses[i]
		if match(w) {
			names = append(names, w.Node)
		}
	}
	return names
}

// Named lists hosts for a sentence, the first few by name: "host-01, host-02, host-03 and 7 more".
func Named(names []string) string {
	return shortlist.Sentence.Join(names, maxHostsNamed)
}
