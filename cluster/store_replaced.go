package cluster

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/klauspost/compress/s2"
	"go.etcd.io/bbolt"
)

// Replaced versions of traced objects stay on disk. So a lost write can still be merged, by comparing it and the winner with their
// common ancestor.
//
//	key 0 | generation 8 | hash 32 -> format 1 | lost 1 | when it was replaced, unix seconds 8 | record
//
// In format 2, the record is compressed with S2.
var bucketReplaced = []byte("objects-replaced")

const (
	replacedFormat = 1
	// compressedFormat is for records of at least compressFrom bytes. The revisions in a DaemonSet are nearly equal, and the state file is
	// mapped into memory. Earlier releases ignore this format, so lost versions never have it.
	compressedFormat = 2
	compressFrom     = 8 << 10
	replacedHead     = 1 + 1 + 8
	replacedSuffix   = 1 + 8 + 32
	// maxReplaced and maxReplacedSize bound what is kept of one object. Lost writes are deleted last.
	maxReplaced     = 64
	maxReplacedSize = 1 << 20
)

// replacedLog is the part of the Store that keeps replaced versions and knows which of them are lost writes.
type replacedLog struct {
	file     *stateFile
	index    *objectIndex
	privacy  *Privacy
	now      func() time.Time
	traced   func(string) bool    // nil: no object is traced
	unmerged func(string) bool    // see KeepOnlyLost; nil is false
	lost     map[string][]Version // stored versions that the current version does not descend from; guarded by index.mu
}

// Trace selects the objects that record their ancestors and keep replaced versions. Call it before the first write.
func (l *replacedLog) Trace(traced func(key string) bool) error {
	l.traced = traced
	l.index.mu.Lock()
	defer l.index.mu.Unlock()
	return l.file.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketReplaced).ForEach(func(k, v []byte) error {
			if key, version, ok := parseReplacedKey(k); ok && hasReplacedFormat(v) && v[1] == 1 {
				l.lost[key] = append(l.lost[key], version)
				l.pruneLost(key)
			}
			return nil
		})
	})
}

// KeepOnlyLost selects traced objects that are never merged. Of their replaced versions, only lost writes are kept. Call it before the first
// write.
func (l *replacedLog) KeepOnlyLost(unmerged func(key string) bool) { l.unmerged = unmerged }

func (l *replacedLog) isTraced(key string) bool { return l.traced != nil && l.traced(key) }

// keepsReplaced reports whether a version stays on the disk when it is replaced.
func (l *replacedLog) keepsReplaced(o Object) bool {
	return l.isTraced(o.Key) && !o.Withheld && (l.privacy.keepsAllContents() || !l.privacy.isPrivate(o.Key))
}

func hasReplacedFormat(v []byte) bool {
	return len(v) > replacedHead && (v[0] == replacedFormat || v[0] == compressedFormat)
}

// replacedRecord returns the record in a value of bucketReplaced; nil if it is unreadable.
func replacedRecord(v []byte) []byte {
	if !hasReplacedFormat(v) {
		return nil
	}
	if v[0] == replacedFormat {
		return v[replacedHead:]
	}
	if size, err := s2.DecodedLen(v[replacedHead:]); err != nil || size > 2*MaxBody {
		return nil
	}
	record, _ := s2.Decode(nil, v[replacedHead:]) // nil after an error
	return record
}

func replacedKey(key string, v Version) []byte {
	return append(binary.BigEndian.AppendUint64(append([]byte(key), 0), v.Generation), v.Hash[:]...)
}

func parseReplacedKey(k []byte) (key string, v Version, ok bool) {
	at := len(k) - replacedSuffix
	if at < 1 || k[at] != 0 {
		return "", v, false
	}
	v.Generation = binary.BigEndian.Uint64(k[at+1:])
	copy(v.Hash[:], k[at+1+8:])
	return string(k[:at]), v, true
}

// replacement is a version that is no longer current. It is lost if the current one was written without knowledge of it.
type replacement struct {
	Object
	lost bool
}

// replacedVersions returns the versions to keep when objects are stored: the previous ones, and the losers of overwrites.
func (l *replacedLog) replacedVersions(objects []Object, overwrites []Overwrite) []replacement {
	var replaced []replacement
	stays := map[string]Object{}
	for _, o := range objects {
		stays[o.Key] = o
		if previous, ok := l.index.getStored(o.Key); ok && previous.Version != o.Version && l.keepsReplaced(previous) {
			replaced = append(replaced, replacement{previous, isConcurrent(o, previous)})
		}
	}
	for _, o := range overwrites {
		winner, ok := stays[o.Loser.Key]
		if !ok {
			winner = o.Winner
		}
		if l.keepsReplaced(o.Loser) && winner.Version != o.Loser.Version {
			replaced = append(replaced, replacement{o.Loser, isConcurrent(winner, o.Loser)})
		}
	}
	return slices.DeleteFunc(replaced, func(r replacement) bool { return !r.lost && l.unmerged != nil && l.unmerged(r.Key) })
}

func (l *replacedLog) saveReplaced(tx *bbolt.Tx, objects []Object, replaced []replacement) error {
	bucket := tx.Bucket(bucketReplaced)
	for _, o := range replaced {
		v, record := []byte{replacedFormat, 0}, l.encodeReplaced(o.Object)
		if o.lost {
			v[1] = 1
		} else if len(record) >= compressFrom && !o.private && !l.privacy.isPrivate(o.Key) {
			v[0], record = compressedFormat, s2.Encode(nil, record) //nolint:staticcheck // earlier releases read this format
		}
		v = append(binary.BigEndian.AppendUint64(v, uint64(l.now().Unix())), record...)
		if err := bucket.Put(replacedKey(o.Key, o.Version), v); err != nil {
			return fmt.Errorf("object %q: %w", o.Key, err)
		}
		if err := l.pruneReplaced(bucket, o.Key); err != nil {
			return err
		}
	}
	for _, o := range objects {
		for _, version := range l.lostVersions(o.Key) {
			if known, _ := o.Knows(version); !known {
				continue
			}
			if err := markSettled(bucket, o.Key, version); err != nil {
				return err
			}
		}
	}
	return nil
}

// markSettled removes the mark of a lost version.
func markSettled(bucket *bbolt.Bucket, key string, version Version) error {
	k := replacedKey(key, version)
	v := bytes.Clone(bucket.Get(k))
	if !hasReplacedFormat(v) {
		return nil
	}
	v[1] = 0
	return bucket.Put(k, v)
}

// updateLost updates the lost versions after a commit. The caller holds mu.
func (l *replacedLog) updateLost(objects []Object, replaced []replacement) {
	for _, o := range replaced {
		if o.lost && !slices.Contains(l.lost[o.Key], o.Version) {
			l.lost[o.Key] = append(l.lost[o.Key], o.Version)
		}
		l.pruneLost(o.Key)
	}
	for _, o := range objects {
		l.pruneLost(o.Key)
	}
}

func (l *replacedLog) lostVersions(key string) []Version {
	l.index.mu.RLock()
	defer l.index.mu.RUnlock()
	return slices.SortedFunc(slices.Values(l.lost[key]), Version.Compare)
}

// pruneReplaced deletes the oldest replaced versions of an object when there are too many, but no lost ones.
func (l *replacedLog) pruneReplaced(bucket *bbolt.Bucket, key string) error {
	var all [][]byte
	sizes, size := []int{}, 0
	prefix := append([]byte(key), 0)
	c := bucket.Cursor()
	for k, v := c.Seek(prefix); bytes.HasPrefix(k, prefix); k, v = c.Next() {
		all, sizes, size = append(all, bytes.Clone(k)), append(sizes, len(v)), size+len(v)
	}
	count := len(all)
	for i, k := range all[:max(0, count-1)] { // lowest generation first
		if count <= maxReplaced && size <= maxReplacedSize {
			break
		}
		if v := bucket.Get(k); !hasReplacedFormat(v) || v[1] == 0 {
			count, size = count-1, size-sizes[i]
			if err := bucket.Delete(k); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteReplacedOf deletes all replaced versions of an object.
func deleteReplacedOf(bucket *bbolt.Bucket, key string) error {
	prefix, c := append([]byte(key), 0), bucket.Cursor()
	for k, _ := c.Seek(prefix); bytes.HasPrefix(k, prefix); k, _ = c.Seek(prefix) {
		if err := c.Delete(); err != nil {
			return err
		}
	}
	return nil
}

// pruneLost removes the versions that the current object descends from. The caller holds mu.
func (l *replacedLog) pruneLost(key string) {
	o := l.index.objects[key]
	l.lost[key] = slices.DeleteFunc(l.lost[key], func(v Version) bool {
		known, _ := o.Knows(v)
		return known
	})
	if len(l.lost[key]) == 0 {
		delete(l.lost, key)
	}
}

// Lost returns the keys of traced objects that have lost versions.
func (l *replacedLog) Lost() []string {
	l.index.mu.RLock()
	defer l.index.mu.RUnlock()
	return slices.Sorted(maps.Keys(l.lost))
}

// LostOf returns the lost versions of an object, the lowest first. A version stays lost until the current version descends from it, or
// until Settle. A version that is no longer readable has only its key and version, and is withheld.
func (l *replacedLog) LostOf(key string) []Object {
	var lost []Object
	for _, v := range l.lostVersions(key) {
		o, ok := l.Replaced(key, v)
		if !ok {
			o = Object{Key: key, Version: v, Withheld: true}
		}
		lost = append(lost, o)
	}
	return lost
}

// Replaced returns a replaced version of an object, if it is still stored.
func (l *replacedLog) Replaced(key string, v Version) (Object, bool) {
	return l.findReplaced(key, func(one Version) bool { return one == v })
}

// Settle turns a lost version into an ordinary replaced version, which will not be merged.
func (l *replacedLog) Settle(lost Object) error {
	l.file.writing.Lock()
	defer l.file.writing.Unlock()
	err := l.file.db.Update(func(tx *bbolt.Tx) error { return markSettled(tx.Bucket(bucketReplaced), lost.Key, lost.Version) })
	if err != nil {
		return fmt.Errorf("cannot write to %s: %w", l.file.path, err)
	}
	l.index.mu.Lock()
	defer l.index.mu.Unlock()
	l.lost[lost.Key] = slices.DeleteFunc(l.lost[lost.Key], func(v Version) bool { return v == lost.Version })
	l.pruneLost(lost.Key)
	return nil
}

// Common returns the newest common ancestors of an object and the others, none of which descends from another one. There are
// several if the same writes were merged in different orders. ok is false if they are unknown or not stored here: merging with
// older ones would undo changes. elsewhere reports that another host may have them.
func (l *replacedLog) Common(o Object, others ...Object) (common []Object, elsewhere, ok bool) {
	one, other, theirs := ancestryFrom(o), ancestryFrom(others...), chainsFrom(others...)
	for rest := one.list; len(rest) > 0; {
		next := rest[0]
		rest = rest[1:]
		listed := slices.Contains(other.list, next)
		if !listed && next.generation > other.completeAbove {
			continue
		}
		if len(common) == 0 && next.generation <= one.completeAbove {
			return nil, false, false
		}
		found, stored := l.findReplaced(o.Key, func(v Version) bool { return ancestorOf(v) == next })
		if ancestorOf(o.Version) == next {
			found, stored = o, true
		}
		if !stored {
			return nil, listed || next.generation > theirs.completeAbove, false
		}
		if known, sure := theirs.contains(found); !listed && !known {
			if !sure {
				return nil, false, false
			}
			continue
		}
		common = append(common, found)
		its := ancestryOf(found)
		rest = slices.DeleteFunc(rest, func(v ancestor) bool { return v.generation <= its.completeAbove || slices.Contains(its.list, v) })
	}
	return common, false, len(common) > 0
}

// Ancestors returns the stored versions that an object descends from, the lowest first.
func (l *replacedLog) Ancestors(o Object) []Object {
	a := ancestryOf(o)
	return l.listReplaced(o.Key, func(v Version) bool { return slices.Contains(a.list, ancestorOf(v)) })
}

func (l *replacedLog) findReplaced(key string, is func(Version) bool) (found Object, ok bool) {
	if all := l.listReplaced(key, is); len(all) > 0 {
		return all[0], true
	}
	return found, false
}

// listReplaced returns the stored versions that match, without damaged ones.
func (l *replacedLog) listReplaced(key string, is func(Version) bool) (found []Object) {
	_ = l.file.db.View(func(tx *bbolt.Tx) error {
		prefix := append([]byte(key), 0)
		c := tx.Bucket(bucketReplaced).Cursor()
		for k, v := c.Seek(prefix); bytes.HasPrefix(k, prefix); k, v = c.Next() {
			if _, version, readable := parseReplacedKey(k); readable && is(version) {
				if o, err := decodeWith(key, replacedRecord(v), l.file.keys); err == nil {
					found = append(found, o)
				}
			}
		}
		return nil
	})
	return found
}

// ForgetReplaced deletes the versions that were replaced before a time, but no lost ones.
func (l *replacedLog) ForgetReplaced(before time.Time) error {
	l.file.writing.Lock()
	defer l.file.writing.Unlock()
	return l.deleteReplaced(func(_ string, v []byte) bool {
		return !hasReplacedFormat(v) || (v[1] == 0 && int64(binary.BigEndian.Uint64(v[2:])) < before.Unix())
	})
}

// deleteReplaced deletes the replaced versions that match. The caller holds the writing lock.
func (l *replacedLog) deleteReplaced(is func(key string, v []byte) bool) error {
	var old [][]byte
	err := l.file.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketReplaced).ForEach(func(k, v []byte) error {
			if key, _, _ := parseReplacedKey(k); is(key, v) {
				old = append(old, bytes.Clone(k))
			}
			return nil
		})
	})
	if err != nil || len(old) == 0 {
		return err
	}
	err = l.file.db.Update(func(tx *bbolt.Tx) error {
		for _, k := range old {
			if err := tx.Bucket(bucketReplaced).Delete(k); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("cannot write to %s: %w", l.file.path, err)
	}
	return nil
}
