package revision

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// Next returns a DaemonSet and its revisions after a write. It changes none of its arguments. The DaemonSet of a Rollback depends only on
// stored data and on the revision that it restores, so doors that roll back concurrently write the same version.
func Next(stored History, request Request, facts Facts) (Result, error) {
	w := newWrite(stored, request, facts)
	if request.Intent == Restore {
		return w.restoreBackup(), nil
	}

	w.addEarlier()
	w.pinContents()
	w.erase()
	if err := w.chooseTemplate(); err != nil {
		return Result{}, err
	}
	w.chooseContents()
	if err := w.checkUndoRestores(); err != nil {
		return Result{}, err
	}

	w.placeRevision()
	w.recordOutcomes()
	update := w.describeUpdate()
	w.recordOrigin()
	w.mark(update)

	return Result{
		History:       History{DaemonSet: w.ds, Revisions: w.revisions, Update: update},
		IsNewRevision: w.former.Object == nil,
		Tentative:     w.tentativeMark(),
	}, nil
}

// write is one call of Next.
type write struct {
	Request
	Facts
	stored    History
	templates templates

	ds        *appsv1.DaemonSet // a copy of the request's
	revisions []Revision        // copies of the stored revisions; after placeRevision, the result

	// chooseTemplate sets restores, the stored revision that an Undo, a Rollback or a Return asks for.
	restores Revision
	// chooseContents sets these. contents is nil without picket.io/restart-on-config.
	contents revisionmeta.Contents
	erased   []string              // the entries of contents that have no data
	skipped  revisionmeta.Contents // see revisionmeta.AnnotationSkipped
	// An erased content of restores is replaced with that of the current revision, or with one that no revision has.
	usesCurrent, usesUntried bool

	// placeRevision sets these. former is the current revision as it was before the write; zero if it is new.
	former    Revision
	isRetract bool // the stored current revision has only a part of this change
	// recordOutcomes sets isOnTrial: protection treats the former revision as new.
	isOnTrial bool
}

func newWrite(stored History, request Request, facts Facts) *write {
	w := &write{Request: request, Facts: facts, stored: stored, templates: templates{}, ds: request.DaemonSet.DeepCopy()}
	w.ds.UID = request.UID
	w.skipped = revisionmeta.ParseContents(w.ds.Annotations[revisionmeta.AnnotationSkipped])
	for _, r := range stored.Revisions {
		w.revisions = append(w.revisions, r.clone())
	}
	return w
}

func (w *write) current() *Revision { return &w.revisions[len(w.revisions)-1] }

// isReturn reports whether the write restores the contents of a stored revision too.
func (w *write) isReturn() bool { return w.restores.Object != nil }

// beginsUpdate reports whether the result has another current revision. Call it after placeRevision.
func (w *write) beginsUpdate() bool { return w.current().Hash() != w.stored.Current().Hash() }

// addEarlier prepends the revisions that the history lacks, and renumbers the others where necessary.
func (w *write) addEarlier() {
	var all []Revision
	for _, r := range w.Earlier.Revisions {
		if indexOf(w.revisions, r.Hash()) < 0 {
			all = append(all, r.clone())
		}
	}
	for _, r := range w.revisions {
		if len(all) > 0 {
			r.Object.Revision = max(r.Object.Revision, all[len(all)-1].Object.Revision+1)
		}
		all = append(all, r)
	}
	w.revisions = all
}

// chooseTemplate finds the revision that the write restores, and gives the DaemonSet its template.
func (w *write) chooseTemplate() error {
	var hash string
	switch w.Intent {
	case Undo:
		w.restores = w.findByFingerprint()
		return nil
	case Rollback:
		target, whyNot := daemonset.RollbackTarget(w.stored.DaemonSet, w.stored.Objects(), w.stored.Update, w.Progress.Statuses)
		if target == nil {
			return Refusal(whyNot)
		}
		hash = daemonset.RevisionHash(target)
	case Return:
		hash = w.ds.Annotations[revisionmeta.AnnotationFailed]
	default:
		return nil
	}

	i := indexOf(w.revisions, hash)
	if i < 0 {
		return fmt.Errorf("revision %q is not in the history", hash)
	}
	template, err := daemonset.Template(w.revisions[i].Object)
	if err != nil {
		return err
	}
	w.restores = w.revisions[i]
	w.ds.Spec.Template = *template
	return nil
}

// checkUndoRestores refuses an undo to a revision that differed from the current revision only in contents that are gone. Clients report
// every accepted undo as "rolled back".
func (w *write) checkUndoRestores() error {
	if w.Intent != Undo || !w.isReturn() {
		return nil
	}
	current := w.current().Hash()
	if w.restores.Hash() == current || w.findByFingerprint().Hash() != current {
		return nil
	}

	gone := "its ConfigMaps or Secrets"
	if entries := w.restores.Erased.Union(w.restores.Unknown).UnsortedList(); len(entries) > 0 {
		slices.Sort(entries)
		gone = revisionmeta.Describe(entries)
	}
	return Refusal("the undo would change nothing: that revision has the current pod template, and the earlier contents of " + gone +
		" are no longer stored. Apply those contents instead")
}

// IsOutdated reports whether a Follow would change the contents of a stored DaemonSet. It needs no statuses.
func IsOutdated(h History, objects Objects) bool {
	w := newWrite(h, Request{Intent: Follow, DaemonSet: h.DaemonSet}, Facts{Objects: objects})
	w.pinContents()
	w.erase()
	w.chooseContents()
	return !w.changesNothing()
}

// changesNothing reports whether the revisions and the DaemonSet would be stored as they are.
func (w *write) changesNothing() bool {
	stored := w.stored.DaemonSet
	keepsRevision := revisionmeta.Fingerprint(&w.ds.Spec.Template) == revisionmeta.Fingerprint(&stored.Spec.Template)
	keepsSkipped := w.skipped.String() == stored.Annotations[revisionmeta.AnnotationSkipped]
	return keepsRevision && keepsSkipped && slices.EqualFunc(w.revisions, w.stored.Revisions, Revision.hasSameContents)
}

// placeRevision makes the revision with the chosen template and contents current, and creates it if necessary.
func (w *write) placeRevision() {
	before := w.revisions
	next := w.withCurrent(before)

	w.isRetract = w.completesTentative(next[len(next)-1])
	if w.isRetract {
		next = w.withCurrent(w.withoutTentative())
	}
	w.revisions = next

	current := w.current()
	if i := indexOf(before, current.Hash()); i >= 0 {
		w.former = before[i].clone()
	} else {
		current.Object.CreationTimestamp = metav1.NewTime(w.Now)
		current.Contents = w.contents
		current.Erased.Insert(w.erased...)
	}

	// A later undo restores what the pods of the replaced revision have run with until now.
	replaced := indexOf(w.revisions, w.stored.Current().Hash())
	if w.beginsUpdate() && replaced >= 0 && w.stored.Current().Contents != nil {
		w.revisions[replaced].Unknown.Clear()
	}
}

// withCurrent returns revisions that end with that of the DaemonSet's template, within the limit of the history.
func (w *write) withCurrent(revisions []Revision) (next []Revision) {
	objects := make([]*appsv1.ControllerRevision, len(revisions))
	for i, r := range revisions {
		objects[i] = r.Object
	}
	for _, object := range daemonset.NextHistoryDefaulted(objects, w.ds, w.Progress.Running, manifest.DefaultTemplate) {
		var r Revision
		if i := indexOf(revisions, daemonset.RevisionHash(object)); i >= 0 {
			r = revisions[i]
		}
		r.Object = object
		next = append(next, r.clone())
	}
	return next
}

// completesTentative reports whether the write is the rest of a change whose first part no host has acted on.
func (w *write) completesTentative(next Revision) bool {
	isRest := w.Tentative != nil && (w.Intent == Apply || w.Intent == Follow)
	if !isRest || len(w.revisions) < 2 {
		return false
	}
	partial := w.stored.Current().Hash()
	return next.Hash() != partial && !slices.Contains(w.Progress.Running, partial)
}

// withoutTentative returns the revisions as they were before the tentative revision, so that no undo or rollback chooses it.
func (w *write) withoutTentative() []Revision {
	revisions := slices.Clone(w.revisions[:len(w.revisions)-1])
	if w.Tentative.FormerNumber > 0 {
		former := w.current().clone()
		former.Object.Revision = w.Tentative.FormerNumber
		revisions = append(revisions, former)
	}
	return revisions
}

// tentativeMark returns the mark of a revision that the client's next write can complete, because its template names an object that
// belongs to revisions.
func (w *write) tentativeMark() *Tentative {
	isChange := w.beginsUpdate() && len(w.stored.Revisions) > 0 && !w.isReturn()
	if !isChange || w.contents == nil || len(w.entriesOf(&w.ds.Spec.Template)) == 0 {
		return nil
	}
	if w.former.Object == nil {
		return &Tentative{}
	}
	return &Tentative{FormerNumber: w.former.Object.Revision, WasAvailable: w.isOnTrial && w.former.Outcome == revisionmeta.OutcomeAvailable}
}

// restoreBackup returns the history of a backup for a fleet that lacks the DaemonSet. The DaemonSet itself stays as it is, because it
// keeps its version.
func (w *write) restoreBackup() Result {
	for _, r := range w.revisions {
		for _, c := range r.Pinned() {
			if revisionmeta.IsSecret(c.Entry) && !w.Objects.IsStored(c) { // the backup has no Secrets
				delete(r.Contents, c.Entry)
			}
		}
	}

	update := w.stored.Update
	if len(w.revisions) > 0 && w.Progress.HasCompleted {
		w.recordOutcomes()
		if w.current().Outcome != revisionmeta.OutcomeAvailable {
			update = revisionmeta.Update{Kind: revisionmeta.Replace, To: update.To}
		}
	}
	return Result{History: History{DaemonSet: w.ds, Revisions: w.revisions, Update: update}}
}
