package daemonset

import (
	"fmt"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// maxHostsNamed limits how many hosts one sentence lists.
const maxHostsNamed = 3

// describeRollout describes the progress of the rollout in one sentence, with a command that lets a blocked one continue.
func (q whyBuilder) describeRollout() WhyRollout {
	s := q.ds.Status
	r := WhyRollout{Desired: s.DesiredNumberScheduled, Updated: s.UpdatedNumberScheduled, Available: s.NumberAvailable}
	r.RevisionHash, r.Revision = q.currentRevision()
	counted := fmt.Sprintf("%d of %d pods are updated", r.Updated, r.Desired)
	wave := q.course.describePosition(q.wavePosition())
	why, command := q.describeBlocker(wave)
	switch reason := reasonOf(s, ConditionProgressing); {
	case reason == "RolloutComplete" && r.Desired == 0:
		r.State = RolloutNoHosts // noHosts has the message
	case reason == "RolloutComplete":
		r.State, r.Message = RolloutComplete, fmt.Sprintf("complete: %s to revision %d and available", counted, r.Revision)
	case reason == "RolloutPaused":
		r.State, r.Message, r.Command = RolloutPaused, "paused: "+counted, q.command("resume")
	case why != "" && reasonOf(s, ConditionBlocked) == BlockedByWave:
		r.State, r.Message, r.Command = RolloutHeld, "held: "+counted+"; "+why, command
	case why != "":
		r.State, r.Message, r.Command = RolloutBlocked, "blocked: "+counted+"; "+why, command
	case reason == "WaitingForDelete":
		r.State, r.Message, r.Command = RolloutOnDelete, counted+"; the others are replaced when they are deleted (OnDelete)", q.deleteOldPod()
	default:
		r.State, r.Message = RolloutProgressing, counted+withPrefix("; ", wave)
		if wave == "" {
			r.Message += q.describeProgress()
		}
	}
	if unstable := q.matchingHosts((*Status).isUnstable); len(unstable) > 0 {
		r.Message += "; unstable on " + Named(unstable)
	}
	r.Message += q.rolledBack()
	return r
}

// rolledBack returns a text if an automatic rollback made the current revision current.
func (q whyBuilder) rolledBack() string {
	from, to, _ := strings.Cut(q.ds.Annotations[AnnotationRolledBack], ">")
	if current, _ := q.currentRevision(); to == "" || to != current {
		return ""
	}
	return fmt.Sprintf("; it was rolled back from revision %d, which was not available in time", q.revisionNumber(from))
}

// notRolledBack returns why an automatic rollback does not happen although the DaemonSet asks for it.
func (q whyBuilder) notRolledBack() string {
	if !rollsBack(q.ds) {
		return ""
	}
	if _, _, whyNot := Rollback(q.ds, q.history, q.statuses); whyNot != "" {
		return ", and it is not rolled back: " + whyNot
	}
	return ""
}

func reasonOf(s appsv1.DaemonSetStatus, condition appsv1.DaemonSetConditionType) string {
	for _, c := range s.Conditions {
		if c.Type == condition {
			return c.Reason
		}
	}
	return ""
}

// describeBlocker returns what blocks the rollout, and a command that helps: undo for a revision that cannot run, deletion for a host that
// failed in its turn. why is "" if nothing blocks it or other hosts are still updating. wave describes the current wave.
func (q whyBuilder) describeBlocker(wave string) (why, command string) {
	switch reason := reasonOf(q.ds.Status, ConditionBlocked); {
	case reason == BlockedByStuckHost:
		isStuck := func(w *Status) bool { return isStuck(q.ds, w) }
		hint, command := q.undoAdvice(isStuck)
		return Named(q.matchingHosts(isStuck)) + " did not become available in time" + q.notRolledBack() + hint, command
	case len(q.updatingHosts()) > 0:
	case reason == BlockedByLostHost:
		if lost := q.matchingHosts(lostHosts(q.ds, q.statuses)); len(lost) > 0 { // otherwise the hosts' statuses are newer than the DaemonSet's
			return "waiting for lost hosts that may come back: " + Named(lost), "picket delete node " + lost[0] + "  # only when it is gone for good"
		}
	case reason == BlockedByFailingHost:
		return "waiting for hosts whose pod is not available: " + Named(q.matchingHosts(failingHosts(q.ds, q.statuses))), ""
	case reason == BlockedByLateHost:
		return "waiting for hosts that are heard and have not taken up the change: " + Named(q.matchingHosts(isLate)) + "; their logs say why", ""
	case reason == BlockedByAsideHosts:
		isAside, hint := (*Status).cannotUpdate, ""
		if q.ds.Status.UpdatedNumberScheduled == 0 { // otherwise the cause is the host, not the revision
			hint, command = q.undoAdvice(isAside)
		}
		return Named(q.matchingHosts(isAside)) + " cannot make the next pod" + hint, command
	case reason == BlockedByWave:
		return wave, promoteCommand(q.ds)
	case reason == BlockedByStuckWave && q.course.TooOld == "" && wave != "":
		return wave, promoteCommand(q.ds) + "  # the other hosts then get it untried"
	case reason == BlockedByStuckWave:
		return wave, ""
	}
	return "", ""
}

// undoAdvice returns the command that restores the previous revision, or a hint if that would not help.
func (q whyBuilder) undoAdvice(cannot func(*Status) bool) (hint, command string) {
	if onlyConfig(q.statuses, cannot) {
		return "; what has changed are ConfigMaps or Secrets: apply some that work", ""
	}
	return "", q.command("undo")
}

// updatingHosts returns the reachable hosts that are in their turn.
func (q whyBuilder) updatingHosts() []string {
	return q.matchingHosts(func(w *Status) bool { return w.Updating && w.Silent == "" })
}

// describeProgress returns a text with the hosts that are updating, or with those that the rollout waits for.
func (q whyBuilder) describeProgress() string {
	unheard := q.matchingHosts(func(w *Status) bool { return isBehind(q.ds, w) && w.Silent == "" })
	missing := q.matchingHosts(func(w *Status) bool { return w.Placed && (!w.Available || w.Silent != "") })
	switch updating := q.updatingHosts(); {
	case len(updating) == 1:
		return "; " + updating[0] + " is updating"
	case len(updating) > 1:
		return "; " + Named(updating) + " are updating"
	case len(unheard) > 0:
		return "; " + hostsHave(unheard) + " not told of the latest change yet"
	case len(missing) > 0:
		return fmt.Sprintf(", %d available; not available: %s", q.ds.Status.NumberAvailable, Named(missing))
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
func (q whyBuilder) deleteOldPod() string {
	for _, w := range q.statuses {
		if w.HasPod && !w.Updated && w.Silent == "" {
			return "picket delete pod " + PodName(q.ds.Name, w.PodUID) + inNamespace(q.ds)
		}
	}
	return ""
}

func (q whyBuilder) command(verb string) string { return rolloutCommand(q.ds, verb) }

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

func (q whyBuilder) matchingHosts(match func(*Status) bool) []string {
	var names []string
	for i := range q.statuses {
		if w := &q.statuses[i]; match(w) {
			names = append(names, w.Node)
		}
	}
	return names
}

// Named lists hosts for a sentence, the first few by name: "host-01, host-02, host-03 and 7 more".
func Named(names []string) string {
	text := strings.Join(names[:min(len(names), maxHostsNamed)], ", ")
	if more := len(names) - maxHostsNamed; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
