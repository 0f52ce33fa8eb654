package api

import (
	"iter"
	"slices"

	"k8s.io/utils/third_party/forked/golang/btree"
)

// snapshot is the state of a resource at a resourceVersion. It shares memory with the cache, and never changes.
type snapshot struct {
	entries *btree.BTree[entry]
	version uint64
}

// selectEntries returns all selected entries, sorted by namespace and name.
func (s snapshot) selectEntries(sel selection) []entry {
	list, _ := s.page(sel, objectKey{}, 0)
	return list
}

// page returns up to limit selected entries after a key, and whether there are more. A limit of 0 means no limit. Without selectors its
// cost is proportional to the result.
func (s snapshot) page(sel selection, after objectKey, limit int) (list []entry, more bool) {
	s.ascend(sel.namespace, after, func(e entry) bool {
		if !sel.matchesEntry(e) {
			return true
		}
		more = limit > 0 && len(list) == limit
		if !more {
			list = append(list, e)
		}
		return !more
	})
	return list, more
}

// count returns how many entries of a namespace ("" is all) come after a key.
func (s snapshot) count(namespace string, after objectKey) (n int64) {
	if namespace == "" && after == (objectKey{}) {
		return int64(s.entries.Len())
	}
	s.ascend(namespace, after, func(entry) bool { n++; return true })
	return n
}

// ascend calls f for the entries of a namespace after a key, until it returns false.
func (s snapshot) ascend(namespace string, after objectKey, f func(entry) bool) {
	if namespace > after.namespace {
		after = objectKey{namespace: namespace}
	}
	first := true
	s.entries.AscendGreaterOrEqual(entry{named: after}, func(e entry) bool {
		if first && compareKeys(e.named, after) == 0 {
			return true
		}
		first = false
		return (namespace == "" || e.GetNamespace() == namespace) && f(e)
	})
}

// iterObjects yields the objects of entries, building them one at a time.
func iterObjects(entries []entry) iter.Seq[Object] {
	return func(yield func(Object) bool) {
		for _, e := range entries {
			if !yield(e.object()) {
				return
			}
		}
	}
}

func objectsOf(entries []entry) []Object { return slices.Collect(iterObjects(entries)) }

func sortObjects(objects []Object) {
	slices.SortFunc(objects, func(a, b Object) int { return compareKeys(a, b) })
}
