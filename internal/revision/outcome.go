package revision

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// recordOutcomes is the only function that writes the outcome of a revision.
//
// A revision that has run on all hosts is Provisional while it is current, because its pods may still fail late. So a current revision
// that is Available has been restored, and has no trial.
func (w *write) recordOutcomes() {
	if len(w.stored.Revisions) == 0 {
		return
	}
	outcome := w.outcomeOfStored()
	if !w.beginsUpdate() {
		if outcome == revisionmeta.OutcomeAvailable && w.stored.Current().Outcome != revisionmeta.OutcomeAvailable {
			outcome = revisionmeta.OutcomeProvisional
		}
		w.current().Outcome = outcome
		return
	}

	outcome = w.finalOutcome(outcome)
	if i := indexOf(w.revisions, w.stored.Current().Hash()); i >= 0 {
		w.revisions[i].Outcome = outcome
	}

	current := w.current()
	w.isOnTrial = w.needsNewTrial()
	if w.isOnTrial {
		current.Object.CreationTimestamp = metav1.NewTime(w.Now)
	}
	replacementsAreGood := !w.usesUntried && (!w.usesCurrent || outcome == revisionmeta.OutcomeAvailable)
	switch {
	case w.isOnTrial && current.Outcome == revisionmeta.OutcomeAvailable:
		current.Outcome = ""
	case w.restores.Outcome == revisionmeta.OutcomeAvailable && replacementsAreGood && current.Outcome != revisionmeta.OutcomeFailed:
		current.Outcome = revisionmeta.OutcomeAvailable // all hosts have run its template and each of its contents
	}
}

// outcomeOfStored returns what is known about the revision that was current before the write.
func (w *write) outcomeOfStored() string {
	stored := w.stored.Current()
	if w.isRetract { // no host has acted on it
		if w.Tentative.WasAvailable {
			return revisionmeta.OutcomeAvailable
		}
		return stored.Outcome
	}

	progress := w.Progress
	isRestart := w.stored.Update.Kind == revisionmeta.Restart
	known := stored.Outcome
	if (progress.HasCompleted || isRestart) && known != revisionmeta.OutcomeAvailable {
		known = revisionmeta.OutcomeProvisional
	}
	if isRestart { // the pods fail or work because of their contents
		return known
	}

	outcome := daemonset.OutcomeOf(w.stored.DaemonSet, stored.Hash(), known, progress.Statuses, progress.Stage)
	if w.hasRestoredStored() && outcome != revisionmeta.OutcomeAvailable {
		return known // the failed update or an outage may have broken its pods
	}
	return outcome
}

// hasRestoredStored reports whether the stored update has gone back from an update that had not succeeded.
func (w *write) hasRestoredStored() bool {
	u := w.stored.Update
	if u.Kind == revisionmeta.Rollback {
		return true
	}
	from := indexOf(w.stored.Revisions, u.From)
	isProven := w.stored.Current().Outcome == revisionmeta.OutcomeAvailable
	return u.Kind == revisionmeta.Undo && isProven && from >= 0 && w.stored.Revisions[from].Outcome != revisionmeta.OutcomeAvailable
}

// finalOutcome returns the outcome of a revision that the write replaces.
func (w *write) finalOutcome(outcome string) string {
	isJudged := protect.IsOn(w.ds.Annotations) && w.Intent != Merge && w.Tentative == nil
	isOpen := outcome == "" || outcome == revisionmeta.OutcomeUnproven

	switch progress := w.Progress; {
	case outcome == revisionmeta.OutcomeProvisional:
		return revisionmeta.OutcomeAvailable
	case !isJudged || !isOpen:
		return outcome
	case progress.IsUnfinished && progress.Stage.Waves > 0 && !progress.Stage.IsLast():
		return revisionmeta.OutcomeUnproven
	}
	return ""
}

// needsNewTrial reports whether protection treats an earlier revision that a user writes again as new. It does not if that is the last
// good revision, and the update that has replaced it is unfinished or has failed.
func (w *write) needsNewTrial() bool {
	isWrittenAgain := w.former.Object != nil && (w.Intent == Apply || w.Intent == Follow)
	last := len(w.revisions) - 1
	if !isWrittenAgain || !protect.IsOn(w.ds.Annotations) || last == 0 {
		return false
	}

	hasGoodSuccessor := slices.ContainsFunc(w.revisions[:last], func(r Revision) bool {
		return r.Object.Revision > w.former.Object.Revision && r.Outcome == revisionmeta.OutcomeAvailable
	})
	isUnfinished := w.Progress.IsUnfinished || w.Progress.HasCanary
	hasFailed := revisionmeta.IsFailedRevision(w.stored.DaemonSet, w.revisions[last-1].encode())
	return hasGoodSuccessor || (!isUnfinished && !hasFailed)
}
