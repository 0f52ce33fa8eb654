package cluster

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
)

// Deletions is the part of the Store that replaces tombstones with deletion lists (store_deletions.go). Safe for concurrent use.
type Deletions struct {
	store *Store
	state atomic.Pointer[deletionState]
	swept *deletionState // whose covered objects have been deleted; guarded by writing
}

// deletionState is derived from the stored lists, and immutable.
type deletionState struct {
	lists map[string]deletionList // by key, without the lists that others supersede
	union deletionList
	// ignored has the sorted keys of the stored lists that do not apply, see ignoredLists.
	ignored []string
}

// Deletions returns the part of the store that compacts tombstones.
func (s *Store) Deletions() *Deletions { return &s.deletions }

// entryOf returns the entry of a key. Lists apply only to traced objects, so they cannot delete the fleet's level, a revocation or a
// host's own objects.
func (d *Deletions) entryOf(key string) deletionEntry {
	if l := d.state.Load().union; len(l) > 0 && d.store.isTraced(key) {
		return l.entryOf(newKeyID(key))
	}
	return deletionEntry{}
}

// covers reports whether the lists make an object obsolete. A deletion list is obsolete if another list supersedes it.
func (d *Deletions) covers(o Object) bool {
	if !IsDeletionList(o.Key) {
		return d.entryOf(o.Key).covers(o.Version)
	}
	l, err := decodeDeletionList(o.Body)
	return err == nil && isSuperseded(o.Key, l, d.state.Load().lists)
}

// isSuperseded reports whether another list includes l. Of two lists that include each other, the one with the higher key stays.
func isSuperseded(key string, l deletionList, lists map[string]deletionList) bool {
	for otherKey, other := range lists {
		if otherKey != key && other.includes(l) && (otherKey > key || !l.includes(other)) {
			return true
		}
	}
	return false
}

// ErrDeletionListFull means that tombstones stay, because the list would be too large with them.
var ErrDeletionListFull = errors.New("the list of deleted objects is full")

// Compact writes a list of at most maxSize bytes that replaces tombstones and all earlier lists, and returns it. It writes nothing if none
// of the tombstones can be listed.
func (d *Deletions) Compact(tombstones []Object, maxSize int, author string) ([]Object, error) {
	var added []deletionEntry
	for _, o := range tombstones {
		if o.Deleted && d.store.isTraced(o.Key) && o.Version.Generation <= maxListedGeneration && !d.covers(o) {
			added = append(added, newDeletionEntry(o))
		}
	}
	if len(added) == 0 {
		return nil, nil
	}
	body := d.state.Load().union.union(newDeletionList(added)).encode()
	if len(body) > maxSize {
		return nil, ErrDeletionListFull
	}
	hash := sha256.Sum256(body)
	return d.store.PutAll([]Write{{Key: deletionListPrefix + hex.EncodeToString(hash[:16]), Body: body, Hash: hash, Author: author}})
}

// storedLists returns the objects of the lists, sorted by key.
func (d *Deletions) storedLists() (lists []Object) {
	d.store.mu.RLock()
	defer d.store.mu.RUnlock()
	for key, o := range d.store.objects {
		if IsDeletionList(key) {
			lists = append(lists, o)
		}
	}
	slices.SortFunc(lists, func(a, b Object) int { return strings.Compare(a.Key, b.Key) })
	return lists
}

// ignoredLists returns the keys of the lists whose signer is refused, if this is a plain host. Such a list is not replicated, so the doors
// may never learn of it, and would write objects that this host refuses. A door keeps applying the list, because it re-signs it.
func (d *Deletions) ignoredLists(lists []Object) (keys []string) {
	for _, o := range lists {
		if d.store.isAccepted(o) {
			continue
		}
		if self, err := d.store.seal.Auth.Self(); err == nil && !self.Door {
			keys = append(keys, o.Key)
		}
	}
	return keys
}

// load reads the stored lists.
func (d *Deletions) load() {
	stored := d.storedLists()
	state := &deletionState{lists: map[string]deletionList{}, ignored: d.ignoredLists(stored)}
	all := map[string]deletionList{}
	for _, o := range stored {
		if l, err := decodeDeletionList(o.Body); err == nil && !slices.Contains(state.ignored, o.Key) { // checkMerged rejects invalid lists
			all[o.Key] = l
		}
	}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if !isSuperseded(key, all[key], all) {
			state.lists[key], state.union = all[key], state.union.union(all[key])
		}
	}
	d.state.Store(state)
}

// Sweep deletes the covered objects that a crash or a failed write has left. Call it once after SealWith and Trace; Store.Forget repeats it.
func (d *Deletions) Sweep() error {
	d.store.writing.Lock()
	defer d.store.writing.Unlock()
	return d.refresh()
}

// refresh reloads the lists if a signer has become refused or accepted, and sweeps. TakeNews then returns the lists. The caller holds
// writing.
func (d *Deletions) refresh() error {
	if stored := d.storedLists(); !slices.Equal(d.ignoredLists(stored), d.state.Load().ignored) {
		d.load()
		d.store.updates.add(stored, nil)
	}
	return d.sweep()
}

// sweep deletes the covered objects. Existing objects among them are reported by TakeNews, as if their tombstones had been merged. The caller
// holds writing.
func (d *Deletions) sweep() error {
	s, state := d.store, d.state.Load()
	if state == d.swept || len(state.union) == 0 {
		return nil
	}
	unsettled := map[string]bool{} // their reports need the replaced versions
	for _, key := range s.Lost() {
		unsettled[key] = true
	}
	keys := d.coveredDamage()
	var deleted []Object
	var lost []replacement
	for _, o := range s.All() {
		if !d.covers(o) {
			continue
		}
		keys = append(keys, o.Key)
		if o.Deleted || IsDeletionList(o.Key) {
			continue
		}
		deleted = append(deleted, o)
		if s.keepsReplaced(o) && isConcurrent(d.entryOf(o.Key).tombstone(o.Key), o) {
			lost, unsettled[o.Key] = append(lost, replacement{o, true}), true
		}
	}
	if err := s.removeObjects(keys, lost, unsettled); err != nil {
		return err
	}
	d.swept = state
	s.updates.add(deleted, nil)
	return nil
}

// lostDeletions returns the deletions that are new in the lists among objects, and that lose against a concurrent write of this host. They
// are saved together with the lists. Only the origin of the write reports them: otherwise every host that joins later would report them again.
func (d *Deletions) lostDeletions(objects []Object) (lost []Overwrite) {
	for _, list := range objects {
		if !IsDeletionList(list.Key) {
			continue
		}
		l, _ := decodeDeletionList(list.Body) // checkMerged rejects invalid lists
		for _, o := range d.store.All() {
			if o.Deleted || o.Origin != d.store.origin || !d.store.isTraced(o.Key) {
				continue
			}
			e := l.entryOf(newKeyID(o.Key))
			if e.generation > d.entryOf(o.Key).generation && !e.covers(o.Version) && isConcurrent(o, e.tombstone(o.Key)) {
				lost = append(lost, Overwrite{Winner: o, Loser: e.tombstone(o.Key)})
			}
		}
	}
	return lost
}

// coveredDamage returns the keys of the damaged records that no host will send again. A list that is still in use is fetched again.
func (d *Deletions) coveredDamage() (keys []string) {
	d.store.mu.RLock()
	defer d.store.mu.RUnlock()
	for key, record := range d.store.damaged {
		if IsDeletionList(key) || (record.head != nil && d.entryOf(key).covers(record.head.version)) {
			keys = append(keys, key)
		}
	}
	return keys
}
