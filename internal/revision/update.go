package revision

import (
	"maps"
	"strconv"
	"strings"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file records what kind of update a write begins, and the annotations that tell users and clients.

// describeUpdate returns the update that is in effect after the write.
func (w *write) describeUpdate() revisionmeta.Update {
	current := w.current().Hash()
	if !w.beginsUpdate() {
		if w.restartsOutdatedPods() {
			return revisionmeta.Update{Kind: revisionmeta.Restart, To: current}
		}
		return w.stored.Update
	}
	if w.Intent == Merge && w.Earlier.Update.To == current {
		return w.Earlier.Update
	}

	u := revisionmeta.Update{Kind: w.kind(), To: current, Restores: w.restores.Hash()}
	if last := len(w.revisions) - 1; w.isRetract && last > 0 {
		u.From = w.revisions[last-1].Hash()
	} else {
		u.From = w.stored.Current().Hash()
	}
	if u.Kind == revisionmeta.Undo && u.Restores == "" {
		u.Restores = current
	}
	return u
}

func (w *write) kind() revisionmeta.Kind {
	switch {
	case len(w.stored.Revisions) == 0 && w.needsNoCanary():
		return revisionmeta.Replace
	case len(w.stored.Revisions) == 0:
		return revisionmeta.Create
	case w.Intent == Rollback:
		return revisionmeta.Rollback
	case w.Intent == Return:
		return revisionmeta.Return
	case w.isReturn(), w.former.Object != nil && !w.isOnTrial:
		return revisionmeta.Undo
	}
	return revisionmeta.Change
}

// needsNoCanary reports whether a new DaemonSet takes the place of one that has just been deleted, as with replace --force. All its pods
// are down, so they return at once, unless the revision is in doubt.
func (w *write) needsNoCanary() bool {
	p := w.Predecessor
	if p == nil {
		return false
	}
	same := w.findIn(p.Revisions, func(r Revision) bool {
		return maps.EqualFunc(withEntries(r.Contents), withEntries(w.contents), func(a, b Content) bool {
			return a.ID == b.ID || w.Objects.HasSameData(a.Entry, a.ID, b.ID)
		})
	})

	switch {
	case same.Object == nil, same.Hash() == p.Current().Hash() && same.Outcome != revisionmeta.OutcomeAvailable:
		return p.HasPassed
	case revisionmeta.IsFailedRevision(p.DaemonSet, same.Object):
		return false
	}
	return p.HasPassed || same.Outcome == revisionmeta.OutcomeAvailable
}

func withEntries(contents revisionmeta.Contents) map[string]Content {
	all := map[string]Content{}
	for entry, id := range contents {
		all[entry] = Content{entry, id}
	}
	return all
}

// restartsOutdatedPods reports whether a user adds picket.io/restart-on-config to a DaemonSet that runs on all hosts. Pods that have
// started with earlier contents then restart. With protection they adopt the present contents instead.
func (w *write) restartsOutdatedPods() bool {
	beginsToList := w.stored.Current().Contents == nil && len(w.contents) > 0
	outcome := w.current().Outcome
	hasRun := outcome == revisionmeta.OutcomeAvailable || outcome == revisionmeta.OutcomeProvisional
	return beginsToList && hasRun && !protect.IsFromFleet(w.ds.Annotations, protect.RestartOnConfig)
}

// recordOrigin notes on a revision that has become current which number it had first, which files have asked for it, and how its contents
// differ from those of the revision before it.
func (w *write) recordOrigin() {
	if !w.beginsUpdate() {
		return
	}
	current := w.current()
	meta := &current.Object.ObjectMeta

	origin := w.former
	if origin.Object == nil {
		origin = w.restores
	}
	_, hasFirstNumber := revisionmeta.FirstNumber(current.Object)
	if origin.Object != nil && !hasFirstNumber && origin.Object.Revision != current.Object.Revision {
		setAnnotation(meta, revisionmeta.AnnotationFirstNumber, strconv.FormatInt(revisionmeta.OriginalNumber(origin.Object), 10))
	}

	setAnnotation(meta, revisionmeta.AnnotationFiles, w.filesOfChange())

	if last := len(w.revisions) - 1; last > 0 && current.Contents != nil {
		setAnnotation(meta, revisionmeta.AnnotationChanges, w.describeChanges(w.revisions[last-1].Contents, current.Contents))
	}
}

func (w *write) filesOfChange() string {
	if w.Files == "" || w.Tentative == nil {
		return w.Files
	}

	// This write completes the change of another file.
	others := revisionmeta.FilesOfChange(w.stored.DaemonSet, w.stored.Objects())
	switch {
	case strings.Contains(others, w.Files):
		return others
	case others != "":
		return others + " or " + w.Files
	}
	return w.Files
}

func (w *write) describeChanges(before, after revisionmeta.Contents) string {
	var changes []string
	for _, entry := range before.Differing(after) {
		kind, name := revisionmeta.SourceOf(entry)
		changes = append(changes, strings.ToLower(kind)+"/"+name+": "+w.Objects.DescribeChange(entry, before[entry], after[entry]))
	}
	return strings.Join(changes, "; ")
}

// mark sets the annotations of the DaemonSet that report a rollback, and skipped contents.
func (w *write) mark(u revisionmeta.Update) {
	meta := &w.ds.ObjectMeta

	switch {
	case w.Intent == Rollback:
		setAnnotation(meta, daemonset.AnnotationRolledBack, u.From+">"+u.To)
		w.Manage(w.ds) // the mark of the failure has no manager
		setAnnotation(meta, revisionmeta.AnnotationFailed, u.From)
	case w.Intent == Return:
		delete(meta.Annotations, daemonset.AnnotationRolledBack)
		delete(meta.Annotations, revisionmeta.AnnotationFailed)
		w.Manage(w.ds)
	case w.Intent == Follow && w.replacesFailedContents():
		delete(meta.Annotations, revisionmeta.AnnotationFailed)
	}

	isUsersChange := w.beginsUpdate() && (w.Intent == Apply || w.Intent == Follow)
	if isUsersChange && protect.IsOn(meta.Annotations) {
		delete(meta.Annotations, daemonset.AnnotationRolledBack)
	}
	setAnnotation(meta, revisionmeta.AnnotationSkipped, w.skipped.String())
}

// replacesFailedContents reports whether the user has corrected or reverted the contents that a rollback has skipped. If those are erased,
// the DaemonSet no longer lists them, but the failed revision shows that nothing else had changed.
func (w *write) replacesFailedContents() bool {
	if len(w.skipped) > 0 || len(w.Erase) > 0 {
		return false
	}
	isFailed := func(r Revision) bool { return r.Hash() == w.ds.Annotations[revisionmeta.AnnotationFailed] }
	hasFailedWithThisTemplate := w.findIn(w.stored.Revisions, isFailed).Object != nil
	return len(w.stored.skipped()) > 0 || (w.beginsUpdate() && hasFailedWithThisTemplate)
}
