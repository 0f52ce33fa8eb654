package cache

import (
	"iter"
	"slices"

	"k8s.io/utils/third_party/forked/golang/btree"
)

// Snapshot is the state of a resource at a resourceVersion. It shares memory with the cache, and never changes.
type Snapshot struct {
	entries *btree.BTree[Entry]
	Version uint64
}

// SelectEntries returns all selected entries, sorted by namespace and name.
func (s Snapshot) SelectEntries(sel Selection) []Entry {
	list, _ := s.Page(sel, Key{}, 0)
	return list
}

// Page returns up to limit selected entries after a key, and whether there are more. A limit of 0 means no limit. Without selectors its
// cost is proportional to the result.
func (s Snapshot) Page(sel Selection, after Key, limit int) (list []Entry, more bool) {
	s.Ascend(sel.Namespace, after, func(e Entry) bool {
		if !sel.MatchesEntry(e) {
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

// Count returns how many entries of a namespace ("" is all) come after a key.
func (s Snapshot) Count(namespace string, after Key) (n int64) {
	if namespace == "" && after == (Key{}) {
		return int64(s.entries.Len())
	}
	s.Ascend(namespace, after, func(Entry) bool { n++; return true })
	return n
}

// Ascend calls f for the entries of a namespace after a key, until it returns false.
func (s Snapshot) Ascend(namespace string, after Key, f func(Entry) bool) {
	if namespace > after.Namespace {
		after = Key{Namespace: namespace}
	}
	first := true
	s.entries.AscendGreaterOrEqual(Entry{named: after}, func(e Entry) bool {
		if first && compareKeys(e.named, after) == 0 {
			return true
		}
		first = false
		return (namespace == "" || e.GetNamespace() == namespace) && f(e)
	})
}

// IterObjects yields the objects of entries, building them one at a time.
func IterObjects(entries []Entry) iter.Seq[Object] {
	return func(yield func(Object) bool) {
		for _, e := range entries {
			if !yield(e.Object()) {
				return
			}
		}
	}
}

// ObjectsOf builds the objects of entries.
func ObjectsOf(entries []Entry) []Object { return slices.Collect(IterObjects(entries)) }

// SortObjects sorts by namespace and name.
func SortObjects(objects []Object) {
	slices.SortFunc(objects, func(a, b Object) int { return compareKeys(a, b) })
}
