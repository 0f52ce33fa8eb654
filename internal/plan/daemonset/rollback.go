package daemonset

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// revisionOutcome returns whether the DaemonSet's template has been available on all hosts or has failed, from the statuses of all hosts; ""
// while that is not known. Hosts whose pod was broken before do not count, nor do failures after a change of only ConfigMaps or Secrets.
// Unreachable hosts that do not run the template are ignored only while they are a minority, because otherwise this host may be the one that
// is isolated. Relabeled pods have not tried the template.
func revisionOutcome(ds *appsv1.DaemonSet, statuses []Status, stage Stage) string {
	everywhere := true    // the template has been available on each host that counts
	var able, unable bool // of the hosts on which it has not, some may still create the pod, or some cannot
	var available, kept, reachable, missing int
	for _, s := range normalizedCopy(ds, statuses, "") {
		reachable += int(oneIf(s.Silent == ""))
		behind := isBehind(ds, &s)
		isRelabeled := s.Kept && s.Placed && !s.Updating
		lacksProof := s.Placed && !s.OnlyConfig && !s.hasProof()
		switch {
		case isStuck(ds, &s) && !s.OnlyConfig:
			return revisionmeta.OutcomeFailed
		case s.Silent != "" && !s.Updating:
			// The host became unreachable, but not in its turn.
			hasTemplate := s.Updated || s.OnlyConfig
			mayBePlaced := s.Placed || s.Generation == 0
			missing += int(oneIf(mayBePlaced && !hasTemplate))
		case s.Trial.WasDown && !behind:
			// The pod was broken before, so it is no evidence about the template.
		case isRelabeled && !behind:
			everywhere = everywhere && s.hasProof()
			kept++
		case behind || lacksProof:
			everywhere = false
			failedWithOtherContents := behind && s.OnlyConfig // as while a Secret was deleted
			if !s.Aside || s.hasSteppedAside() || failedWithOtherContents {
				able = true
			}
			if s.Aside && !s.isHeldByWave() {
				unable = true
			}
		case s.Placed:
			available++
		}
	}

	// A new Secret begins waves too, often just before the next template. They say nothing against a template that all hosts run.
	forConfig := anyStatus(statuses, func(s *Status) bool {
		hasTemplate := s.isOld() || protect.IsOn(ds.Annotations) // a protected canary may be the only host
		return hasTemplate && s.OnlyConfig && s.Silent == ""
	})
	if stage.Failed && !forConfig {
		return revisionmeta.OutcomeFailed
	}
	// Without a majority, this host may be the one that is isolated.
	if missing >= reachable {
		return ""
	}

	// The outcome is open while later waves may have hosts that lack the template.
	templateInWaves := stage.Number > 0 && !forConfig
	mayHaveLaterHosts := templateInWaves || missing > 0
	inWaves := !stage.IsReleased() && mayHaveLaterHosts

	// A new pod proves the revision. It needs none if it only relabels pods, or if a user has promoted the removal of all pods.
	removedAll := stage.IsLast() && protect.IsOn(ds.Annotations)
	needsNoNewPod := kept > 0 || removedAll
	provenWithoutNewPod := needsNoNewPod && missing == 0
	isProven := available > 0 || provenWithoutNewPod
	if isProven && everywhere && !inWaves {
		return revisionmeta.OutcomeAvailable
	}
	// No host can create the pod.
	if available == 0 && !able && unable {
		return revisionmeta.OutcomeFailed
	}
	return ""
}

// Judge records the outcome, if it is known, on the current revision before another revision replaces it. statuses are those of all hosts.
// history is sorted, see NextHistory; it is not changed. A revision is not available everywhere while hosts wait for their wave.
func Judge(history []*appsv1.ControllerRevision, ds *appsv1.DaemonSet, statuses []Status, stage Stage) []*appsv1.ControllerRevision {
	last := len(history) - 1
	if last < 0 {
		return history
	}
	before := outcomeOf(history[last])
	wasAvailable := before == revisionmeta.OutcomeAvailable
	if wasAvailable { // a host whose pod was broken before cannot spoil that, even if no other host has tried
		statuses = slices.DeleteFunc(slices.Clone(statuses), func(s Status) bool { return s.Trial.WasDown })
	}
	outcome := cmp.Or(revisionOutcome(ds, statuses, stage), before)
	pods := healthOf(history[last], statuses)
	mostAreDisrupted := pods.disrupted > 1 && pods.isMajority(pods.disrupted)
	switch {
	case pods.halting > 0:
		outcome = revisionmeta.OutcomeFailed
	case wasAvailable:
		// Pods that halt nothing do not count against a revision that has been available on all hosts.
	case pods.isMajority(pods.unstable):
		outcome = revisionmeta.OutcomeFailed
	case mostAreDisrupted && outcome != revisionmeta.OutcomeFailed:
		outcome = "" // most pods have failed once, and have not had the time to fail again
	}
	return withOutcome(history, last, outcome)
}

// DeferOutcome keeps a revision from counting as available on all hosts until it is replaced, because its pods may still be watched.
// before is the stored history, and next is the result of Judge and NextHistory for it. Neither is changed.
func DeferOutcome(before, next []*appsv1.ControllerRevision) []*appsv1.ControllerRevision {
	if len(before) == 0 {
		return next
	}
	was := before[len(before)-1]
	switch i := slices.IndexFunc(next, func(r *appsv1.ControllerRevision) bool { return r.Name == was.Name }); {
	case i < 0:
		// The revision has left the history.
	case i < len(next)-1 && outcomeOf(next[i]) == revisionmeta.OutcomeProvisional:
		return withOutcome(next, i, revisionmeta.OutcomeAvailable)
	case i == len(next)-1 && outcomeOf(next[i]) == revisionmeta.OutcomeAvailable && outcomeOf(was) != revisionmeta.OutcomeAvailable:
		return withOutcome(next, i, revisionmeta.OutcomeProvisional)
	}
	return next
}

// withOutcome returns the history with another outcome of one revision. It does not change its argument.
func withOutcome(history []*appsv1.ControllerRevision, i int, outcome string) []*appsv1.ControllerRevision {
	if outcomeOf(history[i]) == outcome {
		return history
	}
	history = slices.Clone(history)
	history[i] = history[i].DeepCopy()
	delete(history[i].Annotations, revisionmeta.AnnotationOutcome)
	if outcome != "" {
		setAnnotation(&history[i].ObjectMeta.Annotations, revisionmeta.AnnotationOutcome, outcome)
	}
	return history
}

// health counts the pods of one revision on reachable hosts. Each count includes the counts after it.
type health struct{ all, disrupted, unstable, failing, halting int32 }

func (h health) isMajority(n int32) bool { return 2*n > h.all }

// healthOf also reads statuses of earlier versions. It ignores failures of relabeled pods, those after a change of only ConfigMaps or
// Secrets, and those that their host has cleared.
func healthOf(r *appsv1.ControllerRevision, statuses []Status) (h health) {
	revision := RevisionHash(r)
	for i := range statuses {
		s := &statuses[i]
		if !s.hasPlacedPod() || s.Revision != revision || s.Silent != "" {
			continue
		}
		h.all++
		if !s.OnlyConfig && !s.Kept && !s.Trial.Health.Has(trial.Cleared) {
			crashes := s.isUnstable() && s.crashes()
			h.disrupted += oneIf(crashes || s.Verdict >= verdictDisrupted)
			h.unstable += oneIf(crashes || s.Verdict >= verdictFailing)
			h.failing += oneIf(s.Verdict >= verdictFailing)
			h.halting += oneIf(s.Verdict.Halts())
		}
	}
	return h
}

func outcomeOf(r *appsv1.ControllerRevision) string {
	return r.Annotations[revisionmeta.AnnotationOutcome]
}

// Earlier returns the revisions before the current one, oldest first, and whether the current revision has been available on all hosts. ran
// is false with RestartsOnConfig if the revision has no snapshots: its ConfigMaps may have changed. history is sorted, see NextHistory.
func Earlier(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) (earlier []string, ran bool) {
	for i, r := range history {
		if i == len(history)-1 {
			if outcomeOf(r) != revisionmeta.OutcomeAvailable {
				return earlier, false
			}
			hasSnapshots := metav1.HasAnnotation(r.ObjectMeta, revisionmeta.AnnotationContents)
			return earlier, !RestartsOnConfig(ds) || hasSnapshots
		}
		earlier = append(earlier, RevisionHash(r))
	}
	return nil, false
}

// Fallback returns the revision for a gated host if no other host shows which to run: the current revision if it was available on all hosts,
// else the last good revision, else the previous revision, else "".
func Fallback(history []*appsv1.ControllerRevision) string {
	last := len(history) - 1
	switch good := revisionmeta.LastGood(history); {
	case last >= 0 && slices.Contains([]string{revisionmeta.OutcomeAvailable, revisionmeta.OutcomeProvisional}, outcomeOf(history[last])):
		return RevisionHash(history[last])
	case good != nil:
		return RevisionHash(good)
	case last > 0:
		return RevisionHash(history[last-1])
	}
	return ""
}

func setAnnotation(annotations *map[string]string, key, value string) {
	if *annotations == nil {
		*annotations = map[string]string{}
	}
	(*annotations)[key] = value
}

// Rollback returns ds with the template of the newest revision that was available on all hosts, else of the newest that has not failed.
// from is the current revision's hash. If there is no such revision, if the current revision was available everywhere before, or if the
// rollback would skip a revision that relabeled pods may come from, back is nil and whyNot explains.
// history is sorted, see NextHistory; statuses are those of all hosts. Concurrent rollbacks create equal objects.
func Rollback(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, statuses []Status) (back *appsv1.DaemonSet, from, whyNot string) {
	last := len(history) - 1
	if last < 1 {
		return nil, "", "there is no earlier revision"
	}
	current := history[last]
	to := revisionmeta.LastGood(withLateOutcomes(history, statuses))
	from = RevisionHash(current)
	switch {
	case outcomeOf(current) == revisionmeta.OutcomeAvailable, isTemplateProven(ds, statuses):
		return nil, from, fmt.Sprintf("revision %d was available on all hosts before, so its pod template is not the cause", current.Revision)
	case onlyConfigFailed(statuses, from):
		return nil, from, fmt.Sprintf("revision %d ran on all hosts before its ConfigMaps or Secrets changed", current.Revision)
	case isOutage(ds, statuses):
		return nil, from, "pods that are not updated have failed too, so the update may not be the cause"
	case to == nil:
		return nil, from, "all earlier revisions have also failed"
	case RolledBackFrom(ds, history) != "":
		return nil, from, fmt.Sprintf("revision %d is itself the result of an automatic rollback", current.Revision)
	case protect.HasReturned(ds.Annotations) && !oldPodsWorkBeside(current, statuses):
		return nil, from, "an earlier rollback did not help, and no old pods show that another would"
	}
	switch previous := history[last-1]; {
	case to.Name == previous.Name || !reliesOnPrevious(ds, statuses):
		// The rollback skips no revision that available pods come from.
	case protect.IsOn(ds.Annotations) && outcomeOf(previous) != revisionmeta.OutcomeFailed:
		to = previous
	default:
		return nil, from, fmt.Sprintf("a return to revision %d would also undo revision %d on hosts whose pods are available and unchanged",
			to.Revision, history[last-1].Revision)
	}
	if restoresNothing(to, current) {
		return nil, from, fmt.Sprintf("revision %d needs the deleted contents of %s", to.Revision, revisionmeta.Describe(revisionmeta.WithdrawnSecrets(to)))
	}
	template, err := Template(to)
	if err != nil {
		return nil, from, err.Error()
	}
	back = ds.DeepCopy()
	back.Spec.Template = *template
	setAnnotation(&back.Annotations, AnnotationRolledBack, from+">"+RevisionHash(to))
	return back, from, ""
}

// restoresNothing reports whether an earlier revision has withdrawn Secrets, and differs from the current revision in nothing else.
func restoresNothing(earlier, current *appsv1.ControllerRevision) bool {
	withdrawn := revisionmeta.WithdrawnSecrets(earlier)
	isRestorable := func(entry string) bool { return !slices.Contains(withdrawn, entry) }
	changed := revisionmeta.ContentsOf(earlier).Differing(revisionmeta.ContentsOf(current))
	if len(withdrawn) == 0 || slices.ContainsFunc(changed, isRestorable) {
		return false
	}
	before, errBefore := Template(earlier)
	now, errNow := Template(current)
	return errBefore == nil && errNow == nil && revisionmeta.SameTemplate(before, now)
}

// isTemplateProven reports whether the statuses show that the current template has been available on all hosts. With protection that is
// no proof by itself: all pods may belong to canaries, which can still fail.
func isTemplateProven(ds *appsv1.DaemonSet, statuses []Status) bool {
	isFromEarlierUpdate := anyStatus(statuses, func(s *Status) bool { return s.OnlyConfig })
	if protect.IsOn(ds.Annotations) && !isFromEarlierUpdate {
		return false
	}
	return revisionOutcome(ds, statuses, Stage{}) == revisionmeta.OutcomeAvailable
}

// withLateOutcomes corrects the outcomes of earlier revisions whose pods have failed in their watch, or have recovered, since the outcome was
// recorded.
func withLateOutcomes(history []*appsv1.ControllerRevision, statuses []Status) []*appsv1.ControllerRevision {
	last := len(history) - 1
	for i := range last {
		pods := healthOf(history[i], statuses)
		if pods.isMajority(pods.failing) {
			history = withOutcome(history, i, revisionmeta.OutcomeFailed)
		} else if stillWorks(history[i], history[last], statuses) {
			history = withOutcome(history, i, revisionmeta.OutcomeAvailable)
		}
	}
	return history
}

// stillWorks reports whether all pods that the failed revision has not replaced have an earlier revision, and most of them work. That
// outweighs its outcome, which an outage may have spoiled.
func stillWorks(r, failed *appsv1.ControllerRevision, statuses []Status) bool {
	var working, others int
	for i := range statuses {
		switch s := &statuses[i]; {
		case !s.hasPlacedPod() || s.Revision == RevisionHash(failed):
			// The host has no pod of an earlier revision.
		case s.Revision != RevisionHash(r):
			return false
		case s.Available && !s.crashes() && s.Verdict < verdictFailing:
			working++
		default:
			others++
		}
	}
	return working > others
}

// oldPodsWorkBeside reports whether most of the reachable pods work that the failed revision has not replaced.
func oldPodsWorkBeside(failed *appsv1.ControllerRevision, statuses []Status) bool {
	var working, all int32
	for i := range statuses {
		s := &statuses[i]
		isReplaced := s.Revision == RevisionHash(failed) && !s.Kept
		if s.keepsPod() && s.Silent == "" && !isReplaced {
			working += oneIf(s.works())
			all++
		}
	}
	return 2*working > all
}

// reliesOnPrevious reports whether relabeled pods are available and none is stuck. The failure then says nothing against the revisions that
// these pods come from.
func reliesOnPrevious(ds *appsv1.DaemonSet, statuses []Status) (available bool) {
	for _, s := range statuses {
		if !s.Kept || !s.Placed || isBehind(ds, &s) {
			continue
		}
		if isStuck(ds, &s) {
			return false
		}
		available = available || s.Available
	}
	return available
}

// onlyConfigFailed reports whether all pods have the revision, and some have failed late after a change of only ConfigMaps or Secrets.
func onlyConfigFailed(statuses []Status, revision string) bool {
	if !anyStatus(statuses, (*Status).failedLate) || !onlyConfig(statuses, (*Status).failedLate) {
		return false
	}
	hasOtherRevision := func(s *Status) bool { return s.hasPlacedPod() && s.Silent == "" && s.Revision != revision }
	return !anyStatus(statuses, hasOtherRevision)
}

// isOutage reports whether stuck hosts have seen old pods fail too, and no stuck host blames the revision.
func isOutage(ds *appsv1.DaemonSet, statuses []Status) bool {
	return anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) && s.Verdict == verdictOutage }) &&
		!isRevisionBlamed(ds, statuses)
}

func isRevisionBlamed(ds *appsv1.DaemonSet, statuses []Status) bool {
	return anyStatus(statuses, func(s *Status) bool { return isStuck(ds, s) && s.allowsRollback() })
}

// RolledBackFrom returns the revision that failed, if an automatic rollback made the current revision current; otherwise "". history is
// sorted, see NextHistory.
func RolledBackFrom(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) string {
	from, to, _ := strings.Cut(ds.Annotations[AnnotationRolledBack], ">")
	last := len(history) - 1
	if last < 1 || RevisionHash(history[last]) != to || RevisionHash(history[last-1]) != from {
		return ""
	}
	return from
}
