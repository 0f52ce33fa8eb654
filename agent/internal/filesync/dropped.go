package filesync

import (
	"context"
	"encoding/hex"
	"maps"
	"slices"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/prune"
)

// A door remembers the objects that its files have stopped defining, for package pruner. It forgets an object when a file defines it
// again, also on another door, or when it is deleted, so the list is never longer than the store.

// ContentID returns the value of prune.Dropped.Content for a stored object.
func ContentID(o cluster.Object) string { return hex.EncodeToString(o.Content[:16]) }

// source is the file that defined an object, with the contents that the object had before that file's.
type source struct {
	path  string
	older []objects.Content
}

// contentOf returns the ContentID of an object, or "" if someone has replaced the file's content by an older one.
func (s source) contentOf(o cluster.Object) string {
	if slices.Contains(s.older, o.Content) {
		return ""
	}
	return ContentID(o)
}

// Dropped returns the existing objects that the files of this host have stopped defining. It is safe for concurrent use.
func (f *Consumer) Dropped() []prune.Dropped {
	return slices.DeleteFunc(f.manager.State.Dropped(), f.isDeleted)
}

func (f *Consumer) isDeleted(d prune.Dropped) bool {
	o, ok := f.manager.Store.Get(objects.Key(manifest.Ref(d.Ref)))
	return !ok || o.Deleted || o.Birth != d.Birth
}

// forgetFiles deletes and returns the records of the files that are not in paths, and drops their objects.
func (f *Consumer) forgetFiles(paths []string) (map[string]state.AppliedFile, error) {
	gone, err := f.manager.State.AppliedExcept(paths)
	if err != nil {
		return nil, err
	}
	files := map[string]source{}
	for _, path := range slices.Sorted(maps.Keys(gone)) {
		delete(f.applied, path)
		for key, older := range gone[path].Older {
			files[key] = source{path, older}
		}
	}
	if err := f.noteRemovals(files); err != nil {
		return nil, err
	}
	return gone, f.manager.State.ForgetApplied(gone)
}

// dropRemoved drops the objects that were removed from a file.
func (f *Consumer) dropRemoved(path string, before, after state.Contents) error {
	files := map[string]source{}
	for key, older := range before {
		if _, stays := after[key]; !stays {
			files[key] = source{path, older}
		}
	}
	if len(files) == 0 {
		return nil
	}
	return f.noteRemovals(files)
}

// noteRemovals saves what this host must remember of the objects that have left their files, by their store keys.
func (f *Consumer) noteRemovals(files map[string]source) error {
	if err := f.updateUnfiled(files); err != nil {
		return err
	}
	return f.updateDropped(files)
}

// updateDropped adds the objects in files, by their store keys, and forgets those that are deleted or that an applied file
// defines. Callers run it before they replace the records of the files, so that a crash loses no object.
func (f *Consumer) updateDropped(files map[string]source) error {
	m := f.manager
	if !m.Fleet.SelfIsDoor() {
		return nil
	}
	f.dropping.Lock()
	defer f.dropping.Unlock()
	saved := m.State.Dropped()
	list := slices.DeleteFunc(slices.Clone(saved), func(d prune.Dropped) bool { return files[objects.Key(manifest.Ref(d.Ref))].path != "" })
	for _, key := range slices.Sorted(maps.Keys(files)) {
		if ref, err := objects.RefOf(key); err == nil {
			o, _ := m.Store.Get(key)
			list = append(list, prune.Dropped{Ref: prune.Ref(ref), File: files[key].path, Birth: o.Birth, Content: files[key].contentOf(o)})
		}
	}
	if len(list) > 0 {
		defined := f.appliedObjects()
		list = slices.DeleteFunc(list, func(d prune.Dropped) bool { return defined[manifest.Ref(d.Ref)] || f.isDeleted(d) })
	}
	return f.saveDropped(saved, list)
}

// ForgetDropped removes entries that Dropped has returned. It is safe for concurrent use, but must not run in the loop.
func (f *Consumer) ForgetDropped(forget map[prune.Dropped]bool) error {
	f.dropping.Lock()
	defer f.dropping.Unlock()
	saved := f.manager.State.Dropped()
	return f.saveDropped(saved, slices.DeleteFunc(slices.Clone(saved), func(d prune.Dropped) bool { return forget[d] }))
}

// saveDropped replaces the saved list. The caller holds dropping.
func (f *Consumer) saveDropped(saved, list []prune.Dropped) error {
	m := f.manager
	if !slices.Equal(list, saved) {
		if err := m.State.SetDropped(list); err != nil {
			return err
		}
	}
	f.announceDropped(len(list) > 0)
	return nil
}

func (f *Consumer) appliedObjects() map[manifest.Ref]bool {
	defined := map[manifest.Ref]bool{}
	for _, file := range f.applied {
		for _, object := range file.objects {
			defined[manifest.RefOf(object)] = true
		}
	}
	return defined
}

// announceDropped publishes whether this door has dropped objects. While no door has any, `picket status` and automatic pruning send no
// requests to other doors.
func (f *Consumer) announceDropped(has bool) {
	if has == f.announced {
		return
	}
	f.announced = has
	m := f.manager
	_ = m.Do(context.Background(), func() error { // it fails only when the agent stops
		m.Node.Report.HasDropped = has
		m.hosts.SaveReport()
		return nil
	})
}
