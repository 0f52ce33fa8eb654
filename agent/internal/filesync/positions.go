package filesync

import (
	"crypto/sha256"
	"maps"
	"slices"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
)

// A host's position in the history of an object is the list of contents that are older than the content of its last file. The position
// distinguishes a revert from a late file, see WriteFile. It belongs to the object, whichever file defines the object: the records of all
// these files have the same position, and state.Unfiled has the position while there is no such file.
//
// So the door that has written an object last accepts every other content from any file. That is why the fleet has the content of the
// files once they have reached all doors.

// positionOf returns this host's position in the history of a stored object. last is the record of the file that defines the object now.
func (m *Manager) positionOf(o cluster.Object, last state.AppliedFile) ([]objects.Content, error) {
	if o.Key == "" {
		return nil, nil // the object is new
	}
	if older, ok := last.Older[o.Key]; ok {
		return older, nil
	}
	files, err := m.State.AppliedWith([]string{o.Key})
	if err != nil {
		return nil, err
	}
	if len(files) > 0 {
		first := slices.Min(slices.Collect(maps.Keys(files)))
		return files[first].Older[o.Key], nil
	}
	if unfiled := m.State.Unfiled()[o.Key]; isPositionIn(o, unfiled) {
		return unfiled.Older, nil
	}
	return nil, nil
}

// isPositionIn reports whether an object still has the history that a position refers to. Pruning clears the history.
func isPositionIn(o cluster.Object, unfiled state.Unfiled) bool {
	return o.Birth == unfiled.Birth && len(o.Contents()) > 0
}

// sharePositions copies the positions of a file that has just been applied to the other records that have its objects. If such a record is
// of a file with another content, which may be invalid at present, that file no longer counts as applied: its return is a revert.
func (f *Consumer) sharePositions(c manifest.FileChange, positions state.Contents) error {
	records, err := f.manager.State.AppliedWith(slices.Collect(maps.Keys(positions)))
	if err != nil {
		return err
	}
	delete(records, c.Path)
	for path, record := range records {
		changed := false
		for _, object := range c.File.Objects {
			key := objects.Key(manifest.RefOf(object))
			if older, ok := record.Older[key]; !ok || slices.Equal(older, positions[key]) {
				continue
			}
			record.Older[key], changed = positions[key], true
			if !f.hasCopy(path, object) {
				record.Hash = [sha256.Size]byte{}
			}
		}
		if !changed {
			continue
		}
		if err := f.manager.State.SetApplied(path, record); err != nil {
			return err
		}
	}
	return nil
}

// hasCopy reports whether the file that was last applied from a path is known to have an identical object.
func (f *Consumer) hasCopy(path string, object manifest.Object) bool {
	file := f.applied[path]
	return file != nil && slices.ContainsFunc(file.objects, func(o manifest.Object) bool {
		return manifest.RefOf(o) == manifest.RefOf(object) && manifest.AppliedHash(o) == manifest.AppliedHash(object)
	})
}

// updateUnfiled saves the positions of the objects that have left a file, by their store keys. It forgets the positions that an applied
// file has, and those in a history that is gone. Callers run it before they replace the records of the files.
func (f *Consumer) updateUnfiled(left map[string]source) error {
	m := f.manager
	all := m.State.Unfiled()
	saved := len(all)
	for key, file := range left {
		o, _ := m.Store.Get(key)
		all[key] = state.Unfiled{Birth: o.Birth, Older: file.older}
	}
	if len(all) == 0 {
		return nil
	}
	for ref := range f.appliedObjects() {
		delete(all, objects.Key(ref))
	}
	maps.DeleteFunc(all, func(key string, unfiled state.Unfiled) bool {
		o, exists := m.Store.Get(key)
		return !exists || len(unfiled.Older) == 0 || !isPositionIn(o, unfiled)
	})
	if len(left) == 0 && len(all) == saved {
		return nil
	}
	return m.State.SetUnfiled(all)
}
