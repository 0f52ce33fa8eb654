package daemonset

import (
	"cmp"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file tells from the statuses of the hosts whether a revision works. Package revision stores the result.

// OutcomeOf returns the outcome of the current revision, which has a hash. known is its outcome so far, and statuses are those of all hosts.
func OutcomeOf(ds *appsv1.DaemonSet, hash, known string, statuses []Status, stage Stage) string {
	wasAvailable := known == revisionmeta.OutcomeAvailable
	if wasAvailable { // a host whose pod was broken before cannot spoil that, even if no other host has tried
		statuses = slices.DeleteFunc(slices.Clone(statuses), func(s Status) bool { return s.Trial.WasDown })
	}
	outcome := cmp.Or(revisionOutcome(ds, statuses, stage), known)
	pods := healthOf(hash, statuses)
	mostAreDisrupted := pods.disrupted > 1 && pods.isMajority(pods.disrupted)
	switch {
	case pods.halting > 0:
		return revisionmeta.OutcomeFailed
	case wasAvailable:
		// Pods that halt nothing do not count against a revision that has been available on all hosts.
	case pods.isMajority(pods.unstable):
		return revisionmeta.OutcomeFailed
	case mostAreDisrupted && outcome != revisionmeta.OutcomeFailed:
		return "" // most pods have failed once, and have not had the time to fail again
	}
	return outcome
}

// revisionOutcome returns whether the DaemonSet's template has been available on all hosts or has failed, from the statuses of all hosts; ""
// while that is not known. Hosts whose pod was broken before do not count.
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
		lacksProof := s.Placed && !s.hasProof()
		switch {
		case isStuck(ds, &s):
			return revisionmeta.OutcomeFailed
		case s.Silent != "" && !s.Updating:
			// The host became unreachable, but not in its turn.
			mayBePlaced := s.Placed || s.Generation == 0
			missing += int(oneIf(mayBePlaced && !s.Updated))
		case s.Trial.WasDown && !behind:
			// The pod was broken before, so it is no evidence about the template.
		case isRelabeled && !behind:
			everywhere = everywhere && s.hasProof()
			kept++
		case behind || lacksProof:
			everywhere = false
			if !s.Aside || s.hasSteppedAside() {
				able = true
			}
			if s.Aside && !s.isHeldByWave() {
				unable = true
			}
		case s.Placed:
			available++
		}
	}

	if stage.Failed {
		return revisionmeta.OutcomeFailed
	}
	// Without a majority, this host may be the one that is isolated.
	if missing >= reachable {
		return ""
	}

	// The outcome is open while later waves may have hosts that lack the template.
	mayHaveLaterHosts := stage.Number > 0 || missing > 0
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

// health counts the pods of one revision on reachable hosts. Each count includes the counts after it.
type health struct{ all, disrupted, unstable, failing, halting int32 }

func (h health) isMajority(n int32) bool { return 2*n > h.all }

// healthOf also reads statuses of earlier versions. It ignores failures of relabeled pods, and those that their host has cleared.
func healthOf(revision string, statuses []Status) (h health) {
	for i := range statuses {
		s := &statuses[i]
		if !s.hasPlacedPod() || s.Revision != revision || s.Silent != "" {
			continue
		}
		h.all++
		if !s.Kept && !s.Trial.Health.Has(trial.Cleared) {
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
