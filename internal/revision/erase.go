package revision

import (
	"slices"
	"time"

	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file ends the life of the contents of Secrets. An erased content keeps its ID, so no pod restarts.

// erase marks the requested contents as erased in all revisions. An erased content returns if its Secret has that very version again.
func (w *write) erase() {
	for _, r := range w.revisions {
		for entry, id := range r.Contents {
			if slices.Contains(w.Erase, Content{entry, id}) {
				r.Erased.Insert(entry)
			}
			if r.Erased.Has(entry) && id != revisionmeta.Absent && w.Objects.Present(entry).ID == id {
				r.Erased.Delete(entry)
			}
		}
	}
	for _, c := range w.Erase {
		if w.skipped[c.Entry] == c.ID {
			delete(w.skipped, c.Entry)
		}
	}
}

func (w *write) isErased(c Content) bool {
	return slices.ContainsFunc(w.revisions, func(r Revision) bool { return r.Erased.Has(c.Entry) && r.Contents[c.Entry] == c.ID })
}

// ContentsOf returns all contents of an object whose data the DaemonSet keeps.
func (h History) ContentsOf(entry string) (contents []Content) {
	add := func(id string) {
		if c := (Content{entry, id}); id != revisionmeta.Absent && !slices.Contains(contents, c) {
			contents = append(contents, c)
		}
	}
	for _, r := range h.Revisions {
		if !r.Erased.Has(entry) {
			add(r.Contents[entry])
		}
	}
	add(h.skipped()[entry])
	return contents
}

func (h History) skipped() revisionmeta.Contents {
	return revisionmeta.ParseContents(h.DaemonSet.Annotations[revisionmeta.AnnotationSkipped])
}

// DeletedSecrets returns the Secrets that were deleted while the current revision used them. A Secret that was already deleted when a
// rollback or an undo restored its revision does not count: the change had only renamed it, and the pods depend on the copy.
func (h History) DeletedSecrets(objects Objects) (entries []string) {
	skipped := h.skipped()
	for _, entry := range h.Current().Contents.Names() {
		id, isSkipped := skipped[entry]
		wasRenamed := isSkipped && id == revisionmeta.Absent
		if revisionmeta.IsSecret(entry) && !wasRenamed && objects.Present(entry).Presence == Deleted {
			entries = append(entries, entry)
		}
	}
	return entries
}

// Expired returns the contents of Secrets that must be erased now. others is set if more contents will expire. needed returns the earlier
// revisions that a pod runs or a rollback may restore.
func (h History) Expired(objects Objects, now time.Time, needed func() []string) (expired []Content, others bool) {
	for _, entry := range h.DeletedSecrets(objects) {
		contents := h.ContentsOf(entry)
		if now.Before(objects.Present(entry).Deleted.Add(revisionmeta.KeepDeleted)) {
			others = others || len(contents) > 0
		} else {
			expired = append(expired, contents...)
		}
	}

	earlier := h.earlierSecrets(objects)
	if len(earlier) == 0 {
		return expired, others
	}
	var kept []Content
	for _, hash := range needed() {
		if i := indexOf(h.Revisions, hash); i >= 0 {
			kept = append(kept, h.Revisions[i].Pinned()...)
		}
	}
	for _, c := range earlier {
		if slices.Contains(kept, c) {
			others = true
		} else {
			expired = append(expired, c)
		}
	}
	return expired, others
}

// earlierSecrets returns the contents of Secrets that neither the current revision nor the Secret itself has.
func (h History) earlierSecrets(objects Objects) (earlier []Content) {
	current, skipped := h.Current().Contents, h.skipped()
	for _, r := range h.Revisions {
		for _, c := range r.Pinned() {
			isPresent := current[c.Entry] == c.ID || skipped[c.Entry] == c.ID
			if !revisionmeta.IsSecret(c.Entry) || isPresent || slices.Contains(earlier, c) {
				continue
			}
			if source := objects.Present(c.Entry); source.Presence != NotStored && source.ID != c.ID {
				earlier = append(earlier, c)
			}
		}
	}
	return earlier
}
