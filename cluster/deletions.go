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

// A deletion list replaces many tombstones. It assigns a generation to every key, and covers the key's versions up to a tombstone of that
// generation. Every host deletes and refuses covered versions (compact.go). Lists are merged by taking the higher generation for each key,
// so hosts converge in any order, and no clock is involved.
//
// Each compaction is a round, numbered above all generations that it lists. The entries of expiring keys are dropped after many rounds,
// and the last dropped round becomes the floor: the generation of every expiring key without an entry. The floor must not cover objects
// that exist. So a new object starts above the latest round, and an object from before the floor gets an entry of round 0, which exempts it.
//
// A list is the body of an object that a door signs. Its key contains the hash of the body, so concurrent lists do not replace each other.
//
//	round | floor | (id 8 | generation | round | length | ancestry) ...      in the order of the ids; other numbers are uvarints
//	ancestry: completeAbove | count 1 | ancestors, as in ancestry.go
const (
	deletionListPrefix = "Deletions//"
	// maxRound keeps the generations of new objects within maxJump, whatever a door signs.
	maxRound = maxJump / 2
	// maxListedAncestors is how many versions of a deleted object are recognized as its ancestors. Earlier ones are reported as lost.
	maxListedAncestors = 16
)

// IsDeletionList reports whether a key is that of a deletion list.
func IsDeletionList(key string) bool { return strings.HasPrefix(key, deletionListPrefix) }

// keyID is a hash of a key. The lowest bit is set if the key's entry expires.
type keyID uint64

func newKeyID(key string, expires bool) keyID {
	sum := sha256.Sum256([]byte(key))
	return keyID(binary.BigEndian.Uint64(sum[:])&^1) | keyID(boolToInt(expires))
}

func (id keyID) expires() bool { return id&1 == 1 }

type deletionEntry struct {
	id         keyID
	generation uint64
	round      uint64 // in which the tombstone was compacted; 0 if the entry does not stand for a tombstone
	ancestry   []byte
}

func newDeletionEntry(id keyID, tombstone Object, round uint64) deletionEntry {
	a, above := ancestryOf(tombstone), tombstone.Version.Generation
	if len(a.list) > maxListedAncestors {
		a.list, a.completeAbove = a.list[:maxListedAncestors], max(a.completeAbove, a.list[maxListedAncestors].generation)
	}
	b := append(binary.AppendUvarint(nil, a.completeAbove), byte(len(a.list)))
	for _, one := range a.list {
		b, above = appendAncestor(b, above, one), one.generation
	}
	return deletionEntry{id: id, generation: tombstone.Version.Generation, round: round, ancestry: b}
}

// covers reports whether a version loses against the entry's tombstone, or is that tombstone.
func (e deletionEntry) covers(v Version) bool {
	return v.Compare(Version{Generation: e.generation}) <= 0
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

// deletionList is immutable.
type deletionList struct {
	round, floor uint64
	entries      []deletionEntry // sorted by id
}

// entryOf returns the entry of a key, or else an entry with the generation that applies to it.
func (l *deletionList) entryOf(id keyID) deletionEntry {
	if i, found := slices.BinarySearchFunc(l.entries, id, func(e deletionEntry, id keyID) int { return cmp.Compare(e.id, id) }); found {
		return l.entries[i]
	}
	return l.defaultEntry(id)
}

func (l *deletionList) defaultEntry(id keyID) deletionEntry {
	if id.expires() {
		return deletionEntry{id: id, generation: l.floor}
	}
	return deletionEntry{id: id}
}

// includes reports whether l covers every version that other covers.
func (l *deletionList) includes(other *deletionList) bool {
	lower := func(e deletionEntry) bool { return l.entryOf(e.id).generation < other.entryOf(e.id).generation }
	return l.floor >= other.floor && !slices.ContainsFunc(other.entries, lower) && !slices.ContainsFunc(l.entries, lower)
}

// union returns the list that covers what either list covers.
func (l *deletionList) union(other *deletionList) *deletionList {
	u := &deletionList{round: max(l.round, other.round), floor: max(l.floor, other.floor)}
	for _, listed := range sortEntries(slices.Concat(l.entries, other.entries)) {
		e := slices.MaxFunc([]deletionEntry{l.entryOf(listed.id), other.entryOf(listed.id)}, func(a, b deletionEntry) int {
			return cmp.Or(cmp.Compare(a.generation, b.generation), cmp.Compare(a.round, b.round))
		})
		if e.round > 0 || e.generation != u.defaultEntry(e.id).generation {
			u.entries = append(u.entries, e)
		}
	}
	return u
}

// sortEntries sorts entries, and keeps the first entry of each id.
func sortEntries(entries []deletionEntry) []deletionEntry {
	slices.SortStableFunc(entries, func(a, b deletionEntry) int { return cmp.Compare(a.id, b.id) })
	return slices.CompactFunc(entries, func(a, b deletionEntry) bool { return a.id == b.id })
}

// expire drops the expiring entries of the oldest rounds, so that at least keep remain. births has the Birth of each stored object.
func (l *deletionList) expire(keep int, births map[keyID]uint64) *deletionList {
	var rounds []uint64
	for _, e := range l.entries {
		if e.id.expires() && e.round > 0 {
			rounds = append(rounds, e.round)
		}
	}
	slices.Sort(rounds)
	if len(rounds) <= keep {
		return l
	}
	dropped := slices.Index(rounds, rounds[len(rounds)-keep])
	if dropped == 0 {
		return l
	}
	next := &deletionList{round: l.round, floor: max(l.floor, rounds[dropped-1])}
	next.entries = slices.DeleteFunc(slices.Clone(l.entries), func(e deletionEntry) bool {
		return e.id.expires() && e.round > 0 && e.round <= next.floor
	})
	for id, birth := range births {
		if id.expires() && birth <= next.floor {
			next.entries = append(next.entries, deletionEntry{id: id, generation: l.entryOf(id).generation})
		}
	}
	next.entries = sortEntries(next.entries)
	return next
}

func (l *deletionList) encode() []byte {
	b := binary.AppendUvarint(binary.AppendUvarint(nil, l.round), l.floor)
	for _, e := range l.entries {
		b = binary.BigEndian.AppendUint64(b, uint64(e.id))
		b = wire.AppendBytes(binary.AppendUvarint(binary.AppendUvarint(b, e.generation), e.round), e.ancestry)
	}
	return b
}

var errInvalidDeletionList = errors.New("the list of deleted objects is invalid")

// decodeDeletionList returns a list that shares memory with b.
func decodeDeletionList(b []byte) (*deletionList, error) {
	r := wire.Reader{Rest: b}
	l := &deletionList{round: r.Uvarint(), floor: r.Uvarint()}
	for len(r.Rest) > 0 && !r.Failed {
		var id [8]byte
		copy(id[:], r.Take(uint64(len(id))))
		e := deletionEntry{id: keyID(binary.BigEndian.Uint64(id[:])), generation: r.Uvarint(), round: r.Uvarint(), ancestry: r.Bytes()}
		if max(e.generation, e.round) > l.round || len(l.entries) > 0 && e.id <= l.entries[len(l.entries)-1].id {
			return nil, errInvalidDeletionList
		}
		l.entries = append(l.entries, e)
	}
	if r.Failed || l.round > maxRound || l.floor > l.round {
		return nil, errInvalidDeletionList
	}
	return l, nil
}
