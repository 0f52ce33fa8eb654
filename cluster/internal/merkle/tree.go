// Package merkle compares replicated sets by a hash tree. Each element has a digest, and its key selects one of 4096 buckets. The digest of
// a bucket is the hash of its elements' digests, that of a group the hash of its 64 buckets' digests, and the root the hash of the
// groups'. Hosts compare the roots, then the groups, then the buckets of groups that differ, then the elements of buckets that
// differ: the traffic grows with the difference, not with the set.
//
// The digests are hashes. XOR would be cheaper, but a host that may add 128 elements of its own could choose them such that they
// hide any difference between two other hosts. They are sent in full, because two equal prefixes of 8 bytes can be found in an
// hour.
package merkle

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"github.com/picketd/picket/cluster/internal/wire"
)

// The shape of a tree.
const (
	GroupCount   = 64
	GroupSize    = 64
	BucketCount  = GroupCount * GroupSize
	DigestLength = len(Digest{})
	// ItemOverhead is the maximum size of an encoded item without its key.
	ItemOverhead = binary.MaxVarintLen16 + binary.MaxVarintLen64 + DigestLength
)

// Digest identifies the state of one element, or of many.
type Digest [16]byte

// DigestOf returns the digest of an encoded element.
func DigestOf(b []byte) Digest {
	sum := sha256.Sum256(b)
	return Digest(sum[:len(Digest{})])
}

// Element is an element of a set. Most sets consist of Items; a large one can have elements that need less memory.
type Element interface {
	// CompareKey compares the element's key with another one, like strings.Compare.
	CompareKey(key string) int
	StateDigest() Digest
	Item() Item
}

// Tree is a hash tree over a set. Its owner must lock it for reads too, because they update the digests.
type Tree struct {
	buckets [BucketCount][]slot
	Count   int

	bucketDigests [BucketCount]Digest // zero for an empty one
	groupDigests  [GroupCount]Digest
	root          Digest
	dirty         map[uint16]bool // buckets with outdated digests; true if the bucket has new elements and must be sorted
}

// slot is an element in its bucket. The hash speeds up searches: in a large set, reading an element costs as much as 100 comparisons.
type slot struct {
	hash uint32 // of the key
	Element
}

// New returns an empty tree.
func New() *Tree { return &Tree{dirty: map[uint16]bool{}} }

// BucketOf returns the bucket of a key.
func BucketOf(key string) uint16 {
	bucket, _ := hashKey(key)
	return bucket
}

func hashKey(key string) (bucket uint16, hash uint32) {
	sum := sha256.Sum256([]byte(key))
	return binary.BigEndian.Uint16(sum[:]) % BucketCount, binary.BigEndian.Uint32(sum[2:])
}

// findSlot returns the bucket of a key, and its index there, or -1.
func (t *Tree) findSlot(key string) (bucket uint16, hash uint32, at int) {
	bucket, hash = hashKey(key)
	return bucket, hash, slices.IndexFunc(t.buckets[bucket], func(p slot) bool { return p.hash == hash && p.CompareKey(key) == 0 })
}

func (t *Tree) Get(key string) (Item, bool) {
	bucket, _, at := t.findSlot(key)
	if at < 0 {
		return Item{}, false
	}
	return t.buckets[bucket][at].Item(), true
}

// Put adds or replaces an element.
func (t *Tree) Put(e Element) {
	bucket, hash, at := t.findSlot(e.Item().Key)
	if at >= 0 {
		t.buckets[bucket][at].Element = e
	} else {
		b := t.buckets[bucket]
		if len(b) == cap(b) { // append would double it
			b = append(make([]slot, 0, len(b)+len(b)/8+2), b...)
		}
		t.buckets[bucket] = append(b, slot{hash, e})
		t.Count++
	}
	t.markDirty(bucket, at < 0)
}

func (t *Tree) markDirty(bucket uint16, added bool) { t.dirty[bucket] = added || t.dirty[bucket] }

func (t *Tree) Remove(key string) {
	if bucket, _, at := t.findSlot(key); at >= 0 {
		t.buckets[bucket] = slices.Delete(t.buckets[bucket], at, at+1)
		t.Count--
		t.markDirty(bucket, false)
	}
}

func (t *Tree) sortBucket(bucket uint16) {
	b := t.buckets[bucket]
	for i, p := range b {
		at, _ := slices.BinarySearchFunc(b[:i], p.Item().Key, slot.CompareKey)
		copy(b[at+1:], b[at:i])
		b[at] = p
	}
}

// updateDigests sorts the buckets with new elements, and computes the outdated digests.
func (t *Tree) updateDigests() {
	if len(t.dirty) == 0 {
		return
	}
	var groups [GroupCount]bool
	for bucket, unsorted := range t.dirty {
		if unsorted {
			t.sortBucket(bucket)
		}
		b := make([]byte, 0, len(t.buckets[bucket])*DigestLength)
		for _, e := range t.buckets[bucket] {
			digest := e.StateDigest()
			b = append(b, digest[:]...)
		}
		t.bucketDigests[bucket] = hashDigests(b)
		groups[bucket/GroupSize] = true
	}
	for group, changed := range groups {
		if changed {
			t.groupDigests[group] = hashDigests(concatDigests(t.bucketDigests[group*GroupSize:][:GroupSize]))
		}
	}
	t.root = hashDigests(concatDigests(t.groupDigests[:]))
	clear(t.dirty)
}

// hashDigests hashes concatenated digests. Empty or all-zero input gives the zero digest.
func hashDigests(b []byte) Digest {
	if !slices.ContainsFunc(b, func(x byte) bool { return x != 0 }) {
		return Digest{}
	}
	return DigestOf(b)
}

// RootDigest returns the digest of the whole set.
func (t *Tree) RootDigest() Digest {
	t.updateDigests()
	return t.root
}

// EncodeGroups returns the digests of all groups, as they are sent.
func (t *Tree) EncodeGroups() []byte {
	t.updateDigests()
	return concatDigests(t.groupDigests[:])
}

// EncodeBuckets returns the digests of one group's buckets.
func (t *Tree) EncodeBuckets(group byte) []byte {
	t.updateDigests()
	return concatDigests(t.bucketDigests[int(group)*GroupSize:][:GroupSize])
}

func concatDigests(list []Digest) []byte {
	b := make([]byte, 0, len(list)*DigestLength)
	for _, i := range list {
		b = append(b, i[:]...)
	}
	return b
}

// Differing returns the indices at which two lists of digests differ.
func Differing(a, b []byte) []int {
	var indices []int
	for i := 0; i+DigestLength <= len(a) && i+DigestLength <= len(b); i += DigestLength {
		if Digest(a[i:]) != Digest(b[i:]) {
			indices = append(indices, i/DigestLength)
		}
	}
	return indices
}

// CompareKeys is the order of List: by bucket, then by key.
func CompareKeys(a, b string) int {
	return cmp.Or(cmp.Compare(BucketOf(a), BucketOf(b)), strings.Compare(a, b))
}

// List returns the elements of some buckets, which are sorted, in the order of CompareKeys. It starts after the key after and ends at last;
// "" is no bound. It returns at most room bytes on the wire and wire.MaxElements; all reports that there are no more.
func (t *Tree) List(buckets []uint16, after, last string, room int) (list []Item, all bool) {
	t.updateDigests()
	first, end := BucketOf(after), BucketOf(last)
	for _, bucket := range buckets {
		if after != "" && bucket < first {
			continue
		}
		for _, e := range t.buckets[bucket%BucketCount] {
			if after != "" && bucket == first && e.CompareKey(after) <= 0 {
				continue
			}
			if last != "" && (bucket > end || (bucket == end && e.CompareKey(last) > 0)) {
				return list, true
			}
			i := e.Item()
			size := len(i.Key) + ItemOverhead
			if (len(list) > 0 && size > room) || len(list) == wire.MaxElements {
				return list, false
			}
			room -= size
			list = append(list, i)
		}
	}
	return list, true
}

// Item identifies the state of an element.
type Item struct {
	Key      string
	Sequence uint64 // generation of an object, sequence of a status
	Digest   Digest
}

// CompareKey implements Element.
func (i Item) CompareKey(key string) int { return strings.Compare(i.Key, key) }

// StateDigest implements Element.
func (i Item) StateDigest() Digest { return i.Digest }

// Item implements Element.
func (i Item) Item() Item { return i }

// AppendItem appends key | sequence | digest 16, the key with a length prefix.
func AppendItem(b []byte, i Item) []byte {
	b = wire.AppendBytes(b, i.Key)
	b = binary.AppendUvarint(b, i.Sequence)
	return append(b, i.Digest[:]...)
}

// DecodeItems reads a list of items.
func DecodeItems(b []byte) ([]Item, error) {
	var list []Item
	for r := (&wire.Reader{Rest: b}); len(r.Rest) > 0; {
		key, sequence := r.Bytes(), r.Uvarint()
		i := Item{Sequence: sequence}
		copy(i.Digest[:], r.Take(uint64(len(i.Digest))))
		switch {
		case r.Failed || len(key) == 0 || len(key) > wire.MaxKey:
			return nil, errors.New("the list of items is truncated")
		case len(list) == wire.MaxElements:
			return nil, wire.ErrTooMany
		}
		i.Key = string(key)
		list = append(list, i)
	}
	return list, nil
}
