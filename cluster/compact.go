package cluster

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
)

// Deletions is the part of the Store that replaces tombstones with deletion lists (deletions.go). Safe for concurrent use.
type Deletions struct {
	store   *Store
	expires func(key string) bool // nil: no entry expires
	state   atomic.Pointer[deletionState]
	// swept is the union of the lists whose covered objects have been deleted; nil before Sweep. It is guarded by writing.
	swept *deletionList
}

// deletionState is derived from the stored lists, and immutable.
type deletionState struct {
	lists map[string]*deletionList // by key, without the lists that others supersede
	union *deletionList
}

// Deletions returns the part of the store that compacts tombstones.
func (s *Store) Deletions() *Deletions { return &s.deletions }

// ExpireWhen selects the keys whose entries expire. The generations of their objects do not start at 1. The selection is part of the format:
// all hosts must use the same function. Call ExpireWhen before the store is used.
func (d *Deletions) ExpireWhen(expires func(key string) bool) { d.expires = expires }

func (d *Deletions) idOf(key string) keyID { return newKeyID(key, d.expires != nil && d.expires(key)) }

func (d *Deletions) entryOf(key string) deletionEntry {
	if l := d.state.Load().union; l.round > 0 {
		return l.entryOf(d.idOf(key))
	}
	return deletionEntry{}
}

// Generation returns the generation up to which the lists cover the versions of a key. It never decreases.
func (d *Deletions) Generation(key string) uint64 { return d.entryOf(key).generation }

// Covers reports whether the lists make an object obsolete. A deletion list is obsolete if another list supersedes it.
func (d *Deletions) Covers(o Object) bool {
	if !IsDeletionList(o.Key) {
		e := d.entryOf(o.Key)
		return e.generation > 0 && e.covers(o.Version)
	}
	l, err := decodeDeletionList(o.Body)
	return err == nil && isSuperseded(o.Key, l, d.state.Load().lists)
}

// isSuperseded reports whether a later list includes l. Round and key order the lists, so that one of two equal lists stays.
func isSuperseded(key string, l *deletionList, lists map[string]*deletionList) bool {
	for otherKey, other := range lists {
		if cmp.Or(cmp.Compare(other.round, l.round), strings.Compare(otherKey, key)) > 0 && other.includes(l) {
			return true
		}
	}
	return false
}

// nextVersion applies a write to the previous version. An object with an expiring key is created above the latest round.
func (d *Deletions) nextVersion(previous Object, w Write) Object {
	o := nextVersion(previous, w)
	if previous.Deleted && !o.Deleted && d.idOf(o.Key).expires() {
		o.Birth = max(o.Birth, d.state.Load().union.round+1)
		o.Version.Generation = o.Birth
	}
	return o
}

// Compact writes a list that replaces tombstones and all earlier lists, and returns it. The list keeps at least keep expiring entries,
// which must be positive. The caller must have all objects that were created before the older entries: other objects are lost.
func (d *Deletions) Compact(tombstones []Object, keep int, author string) ([]Object, error) {
	tombstones = slices.DeleteFunc(slices.Clone(tombstones), func(o Object) bool { return !o.Deleted || o.Version.Generation >= maxRound })
	current := d.state.Load().union
	if len(tombstones) == 0 || current.round == maxRound {
		return nil, nil
	}
	added := &deletionList{round: current.round + 1}
	for _, o := range tombstones {
		added.round = max(added.round, o.Version.Generation+1)
	}
	for _, o := range tombstones {
		added.entries = append(added.entries, newDeletionEntry(d.idOf(o.Key), o, added.round))
	}
	added.entries = sortEntries(added.entries)
	births := map[keyID]uint64{}
	for _, o := range d.store.All() {
		births[d.idOf(o.Key)] = o.Birth
	}
	body := current.union(added).expire(keep, births).encode()
	hash := sha256.Sum256(body)
	return d.store.PutAll([]Write{{Key: deletionListPrefix + hex.EncodeToString(hash[:16]), Body: body, Hash: hash, Author: author}})
}

// load reads the stored lists.
func (d *Deletions) load() {
	all := map[string]*deletionList{}
	d.store.mu.RLock()
	for key, o := range d.store.objects {
		if IsDeletionList(key) {
			if l, err := decodeDeletionList(o.Body); err == nil { // checkMerged has rejected others
				all[key] = l
			}
		}
	}
	d.store.mu.RUnlock()
	state := &deletionState{lists: map[string]*deletionList{}, union: &deletionList{}}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if isSuperseded(key, all[key], all) {
			continue
		}
		if state.lists[key] = all[key]; len(state.lists) == 1 {
			state.union = all[key]
		} else {
			state.union = state.union.union(all[key])
		}
	}
	d.state.Store(state)
}

// Sweep deletes the covered objects that a crash or a failed write has left. Call it once after Trace; Store.Forget retries it.
func (d *Deletions) Sweep() error {
	d.store.writing.Lock()
	defer d.store.writing.Unlock()
	return d.sweep()
}

// sweep deletes the covered objects. Existing objects among them are reported by TakeNews, as if their tombstones had been merged. The caller
// holds writing.
func (d *Deletions) sweep() error {
	s, union := d.store, d.state.Load().union
	if union == d.swept || union.round == 0 {
		d.swept = union
		return nil
	}
	keys := d.coveredDamage()
	var deleted []Object
	var lost []replacement
	for _, o := range s.All() {
		covered := d.Covers(o)
		if covered {
			keys = append(keys, o.Key)
		}
		if o.Deleted || IsDeletionList(o.Key) {
			continue
		}
		if covered {
			deleted = append(deleted, o)
		}
		if loser, ok := d.loserOf(o, covered); ok && s.keepsReplaced(loser) {
			lost = append(lost, replacement{loser, true})
		}
	}
	unsettled := map[string]bool{} // their reports need the replaced versions
	for _, key := range s.Lost() {
		unsettled[key] = true
	}
	for _, o := range lost {
		unsettled[o.Key] = true
	}
	if err := s.removeObjects(keys, lost, unsettled); err != nil {
		return err
	}
	d.swept = union
	s.updates.add(deleted, nil)
	return nil
}

// loserOf returns the lost write, if an existing object is concurrent with the listed deletion of its key. Only the object's origin reports
// a lost deletion, and only once: otherwise every host that joins later would report it again.
func (d *Deletions) loserOf(o Object, covered bool) (loser Object, ok bool) {
	e := d.entryOf(o.Key)
	tombstone := e.tombstone(o.Key)
	if covered {
		return o, e.round == 0 || isConcurrent(tombstone, o)
	}
	isNew := e.round > 0 && d.swept != nil && d.swept.entryOf(e.id).generation < e.generation
	return tombstone, isNew && o.Origin == d.store.origin && isConcurrent(o, tombstone)
}

// coveredDamage returns the keys of the damaged records that no host will send again. A list that is still in use is fetched again.
func (d *Deletions) coveredDamage() (keys []string) {
	d.store.mu.RLock()
	defer d.store.mu.RUnlock()
	for key, record := range d.store.damaged {
		if IsDeletionList(key) || record.head != nil && d.entryOf(key).covers(record.head.version) {
			keys = append(keys, key)
		}
	}
	return keys
}
