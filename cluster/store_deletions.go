package cluster

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"github.com/picketd/picket/cluster/internal/wire"
)

// A deletion list replaces many tombstones. It has an entry for each deleted key, which covers the key's versions up to a tombstone of the
// entry's generation. Every host deletes and refuses covered versions (store_compact.go). Lists are merged by taking the higher generation for
// each key, so hosts converge in any order, and no clock is involved.
//
// Entries never expire. Without an entry, a host could not tell a deleted object from an object that it has not received yet.
//
// A list is the body of an object that a door signs. Its key contains the hash of the body, so concurrent lists do not replace each other.
//
//	(id 8 | generation | length | ancestry) ...      in the order of the ids; other numbers are uvarints
//	ancestry: completeAbove | count 1 | ancestors, as in store_ancestry.go
const (
	deletionListPrefix = "Deletions//"
	// maxListedGeneration keeps the generations of new objects within maxJump, whatever a door signs.
	maxListedGeneration = maxJump / 2
	// maxListedAncestors is how many versions of a deleted object are recognized as its ancestors. Earlier ones are reported as lost.
	maxListedAncestors = 16
)

// IsDeletionList reports whether a key is that of a deletion list.
func IsDeletionList(key string) bool { return strings.HasPrefix(key, deletionListPrefix) }

// keyID is a hash of a key.
type keyID uint64

func newKeyID(key string) keyID {
	sum := sha256.Sum256([]byte(key))
	return keyID(binary.BigEndian.Uint64(sum[:]))
}

type deletionEntry struct {
	id         keyID
	generation uint64 // 0 if the key has no entry
	ancestry   []byte
}

func newDeletionEntry(tombstone Object) deletionEntry {
	a, above := ancestryOf(tombstone), tombstone.Version.Generation
	if len(a.list) > maxListedAncestors {
		a.list, a.completeAbove = a.list[:maxListedAncestors], max(a.completeAbove, a.list[maxListedAncestors].generation)
	}
	b := append(binary.AppendUvarint(nil, a.completeAbove), byte(len(a.list)))
	for _, one := range a.list {
		b, above = appendAncestor(b, above, one), one.generation
	}
	return deletionEntry{id: newKeyID(tombstone.Key), generation: tombstone.Version.Generation, ancestry: b}
}

// covers reports whether a version loses against the entry's tombstone, or is that tombstone.
func (e deletionEntry) covers(v Version) bool {
	return e.generation > 0 && v.Compare(Version{Generation: e.generation}) <= 0
}

// tombstone rebuilds a tombstone. It has no author, origin, time, signature or earlier contents.
func (e deletionEntry) tombstone(key string) Object {
	o := Object{Key: key, Version: Version{Generation: e.generation}, Deleted: true}
	r := wire.Reader{Rest: e.ancestry}
	a := ancestry{completeAbove: r.Uvarint()}
	if count := r.Take(1); !r.Failed {
		a.list = readAncestors(&r, count[0], e.generation)
	}
	if !r.Failed {
		o.Past = ancestryEntries(a.encode(e.generation))
	}
	return o
}

// deletionList is sorted by id, and immutable.
type deletionList []deletionEntry

// newDeletionList sorts entries, and keeps the first of the highest entries of each id.
func newDeletionList(entries []deletionEntry) deletionList {
	slices.SortStableFunc(entries, func(a, b deletionEntry) int {
		return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(b.generation, a.generation))
	})
	return slices.CompactFunc(entries, func(a, b deletionEntry) bool { return a.id == b.id })
}

func (l deletionList) entryOf(id keyID) deletionEntry {
	if i, found := slices.BinarySearchFunc(l, id, func(e deletionEntry, id keyID) int { return cmp.Compare(e.id, id) }); found {
		return l[i]
	}
	return deletionEntry{}
}

// includes reports whether l covers every version that other covers.
func (l deletionList) includes(other deletionList) bool {
	return len(l) >= len(other) && !slices.ContainsFunc(other, func(e deletionEntry) bool { return l.entryOf(e.id).generation < e.generation })
}

// union returns the list that covers what either list covers.
func (l deletionList) union(other deletionList) deletionList {
	if len(l) == 0 {
		return other
	}
	return newDeletionList(slices.Concat(l, other))
}

func (l deletionList) encode() (b []byte) {
	for _, e := range l {
		b = binary.BigEndian.AppendUint64(b, uint64(e.id))
		b = wire.AppendBytes(binary.AppendUvarint(b, e.generation), e.ancestry)
	}
	return b
}

var errInvalidDeletionList = errors.New("the list of deleted objects is invalid")

// decodeDeletionList returns a list that shares memory with b.
func decodeDeletionList(b []byte) (l deletionList, err error) {
	r := wire.Reader{Rest: b}
	for len(r.Rest) > 0 {
		var id [8]byte
		copy(id[:], r.Take(uint64(len(id))))
		e := deletionEntry{id: keyID(binary.BigEndian.Uint64(id[:])), generation: r.Uvarint(), ancestry: r.Bytes()}
		if r.Failed || e.generation == 0 || e.generation > maxListedGeneration || (len(l) > 0 && e.id <= l[len(l)-1].id) {
			return nil, errInvalidDeletionList
		}
		l = append(l, e)
	}
	if len(l) == 0 {
		return nil, errInvalidDeletionList
	}
	return l, nil
}
