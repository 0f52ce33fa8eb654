package revision

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file decides which contents of ConfigMaps and Secrets a write gets.

// pinContents gives each stored revision the contents that its pods have read so far, where it lists none. The revision is then older
// than picket.io/restart-on-config, or than a required object. Without that annotation, pods read all objects as they are now.
func (w *write) pinContents() {
	for i := range w.revisions {
		r := &w.revisions[i]
		if !daemonset.RestartsOnConfig(w.ds) {
			r.Contents = nil
			r.Erased.Clear()
			r.Unknown.Clear()
			continue
		}

		if r.Contents == nil {
			r.Contents = revisionmeta.Contents{}
		}
		for entry := range r.Erased {
			if _, isListed := r.Contents[entry]; !isListed { // as at level 11
				r.Contents[entry] = revisionmeta.Absent
			}
		}
		for entry := range r.Contents {
			if !w.isContent(entry) {
				delete(r.Contents, entry)
				r.Erased.Delete(entry)
				r.Unknown.Delete(entry)
			}
		}

		for _, entry := range w.entriesOf(w.templates.of(*r)) {
			if _, isListed := r.Contents[entry]; !isListed {
				w.pin(r, entry)
			}
		}
	}
}

func (w *write) pin(r *Revision, entry string) {
	id, isKnown := w.Objects.Former(entry, r.Object, r == w.current())

	// No pod has run without a required object, so the revision gets the first content that the object has.
	if id == revisionmeta.Absent && w.isRequired(w.templates.of(*r), entry) {
		id, isKnown = w.Objects.Present(entry).ID, true
		if id == revisionmeta.Absent {
			return
		}
	}

	r.Contents[entry] = id
	if !isKnown {
		r.Unknown.Insert(entry)
	}
}

// chooseContents gives the write the present content of each object, unless it restores a revision, or an earlier undo or rollback has
// skipped that content. It sets the fingerprint of the DaemonSet's template accordingly.
func (w *write) chooseContents() {
	template := &w.ds.Spec.Template
	if !daemonset.RestartsOnConfig(w.ds) {
		w.skipped = nil
		if !w.isReturn() {
			revisionmeta.SetFingerprint(template, w.fingerprint()) // a stored template keeps it, so no pod restarts
		}
		return
	}

	inUse := w.contentsInUse()
	isStoredTemplate := w.findByFingerprint().Object != nil
	present := revisionmeta.Contents{}
	w.contents = revisionmeta.Contents{}
	for _, entry := range w.entriesOf(template) {
		id := w.presentContent(entry)
		present[entry] = id

		used, isUsed := inUse[entry]
		skipped, hasSkipped := w.skipped[entry]
		wasSkipped := hasSkipped && (skipped == id || w.Objects.HasSameData(entry, skipped, id))
		// No pod starts without a required object, so its absence is not a content.
		isMissing := id == revisionmeta.Absent && w.isRequired(template, entry)
		keepsStored := w.isReturn() || (isStoredTemplate && isMissing)

		switch {
		case isUsed && (keepsStored || wasSkipped):
			w.contents[entry] = used
		case !isMissing:
			w.contents[entry] = id
		}
	}

	w.erased = slices.DeleteFunc(w.contents.Names(), func(entry string) bool { return !w.isErased(Content{entry, w.contents[entry]}) })
	w.skipped = nil
	if len(w.contents.Differing(present)) > 0 {
		w.skipped = present
		maps.DeleteFunc(w.skipped, func(entry, id string) bool { return w.isErased(Content{entry, id}) }) // hosts keep what it lists
	}
	revisionmeta.SetFingerprint(template, w.fingerprint())
}

// contentsInUse returns the contents that the write keeps for the objects whose present content it does not get.
func (w *write) contentsInUse() revisionmeta.Contents {
	switch {
	case w.isReturn():
		return w.restoredContents()
	case len(w.skipped) > 0 && w.Earlier.Current().Contents != nil:
		return w.Earlier.Current().Contents // the DaemonSet has the mark from that version
	case len(w.revisions) == 0:
		return nil
	}
	if r := w.findByFingerprint(); r.Object != nil {
		return r.Contents
	}
	return w.current().Contents
}

// restoredContents returns the contents of the revision that the write restores, with replacements for those that are erased.
func (w *write) restoredContents() revisionmeta.Contents {
	objects := History{Revisions: w.revisions}.Objects()
	target := objects[indexOf(w.revisions, w.restores.Hash())]

	var contents revisionmeta.Contents
	contents, w.usesCurrent = revisionmeta.ContentsOnReturn(objects, target)

	// No revision has a replacement for a Secret that only the restored template uses, but the Secret may exist.
	for entry := range w.restores.Erased {
		present := w.Objects.Present(entry).ID
		if present != revisionmeta.Absent && w.isErased(Content{entry, contents[entry]}) {
			delete(contents, entry)
			w.usesUntried = w.usesUntried || present != w.restores.Contents[entry]
		}
	}
	return contents
}

// presentContent returns the ID of an object's content. Data that the DaemonSet has had keeps its ID, so that neither a change of metadata
// nor a deletion and a creation restarts a pod.
func (w *write) presentContent(entry string) string {
	last, hasSkipped := w.skipped[entry]
	if !hasSkipped && len(w.revisions) > 0 {
		last = w.current().Contents[entry]
	}

	switch source := w.Objects.Present(entry); {
	case source.Presence == NotStored:
		return last // the object is neither deleted nor known to have other data
	case source.Presence == Withheld && last != revisionmeta.Absent:
		return last
	case source.Presence == Deleted && revisionmeta.IsSecret(entry):
		return last // the deletion of a Secret begins no update
	case source.Presence == Deleted:
		return revisionmeta.Absent
	default:
		return w.knownID(Content{entry, source.ID})
	}
}

// knownID returns the ID under which the DaemonSet lists the data of a content, or else its own ID.
func (w *write) knownID(c Content) string {
	var known []string
	for _, r := range slices.Backward(w.revisions) {
		if !r.Erased.Has(c.Entry) {
			known = append(known, r.Contents[c.Entry])
		}
	}
	known = append(known, w.skipped[c.Entry])

	for _, id := range known {
		if id != revisionmeta.Absent && (id == c.ID || w.Objects.HasSameData(c.Entry, id, c.ID)) {
			return id
		}
	}
	return c.ID
}

// fingerprint returns the value that distinguishes the template from the stored revisions with other contents.
func (w *write) fingerprint() string {
	same := w.findIn(w.revisions, func(r Revision) bool { return maps.Equal(r.Contents, w.contents) })
	if same.Object != nil {
		return revisionmeta.Fingerprint(w.templates.of(same))
	}
	if len(w.revisions) == 0 || len(w.contents) == 0 {
		return "" // doors that create a DaemonSet concurrently write equal objects, even before they agree on the key of the IDs
	}

	for sum := sha256.Sum256([]byte(w.contents.String())); ; sum = sha256.Sum256(sum[:]) {
		value := hex.EncodeToString(sum[:5])
		if w.withFingerprint(value).Object == nil {
			return value
		}
	}
}
