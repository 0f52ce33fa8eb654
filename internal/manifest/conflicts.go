package manifest

import (
	"crypto/sha256"
	"slices"
)

// definitions are the objects that a file defined at a given fileStamp. An invalid file defines nothing.
type definitions struct {
	stamp   fileStamp
	objects []definition
}

type definition struct {
	ref     Ref
	content [sha256.Size]byte
}

// definitionIndex has the definitions of a directory's files, by path.
type definitionIndex map[string]definitions

// update rereads changed files and drops the files that are not in paths, which must be sorted. It reports whether anything changed.
func (index definitionIndex) update(paths []string) (changed bool) {
	for path := range index {
		if _, present := slices.BinarySearch(paths, path); !present {
			delete(index, path)
			changed = true
		}
	}
	for _, path := range paths {
		now, err := statManifest(path)
		if err != nil || index[path].stamp == now {
			continue
		}
		data, err := readManifest(path, now)
		if err != nil {
			continue // Directory reports the error; the previous definitions stay in effect
		}
		found := definitions{stamp: now}
		if file, err := Decode(path, data); err == nil {
			for _, object := range file.Objects {
				found.objects = append(found.objects, definition{RefOf(object), AppliedHash(object)})
			}
		}
		index[path], changed = found, true
	}
	return changed
}

// findConflicts returns, by path, errors for files that define an object differently from another file. Neither file may be applied,
// because names and modification times do not show which is intended. Identical copies, for example of a Namespace, do not conflict.
func (index definitionIndex) findConflicts(paths []string) map[string]Errors {
	type version struct {
		content [sha256.Size]byte
		path    string // the first file that has it
	}
	versions := map[Ref][]version{}
	for _, path := range paths {
		for _, d := range index[path].objects {
			if !slices.ContainsFunc(versions[d.ref], func(v version) bool { return v.content == d.content }) {
				versions[d.ref] = append(versions[d.ref], version{d.content, path})
			}
		}
	}
	found := map[string]Errors{}
	for _, path := range paths {
		for _, d := range index[path].objects {
			if i := slices.IndexFunc(versions[d.ref], func(v version) bool { return v.content != d.content }); i >= 0 {
				text := "is defined differently in " + relativeTo(path, versions[d.ref][i].path) + "; neither file is applied until you remove one of the " +
					"two definitions"
				found[path] = append(found[path], Error{Source: path, Ref: d.ref, Text: text})
			}
		}
	}
	return found
}
