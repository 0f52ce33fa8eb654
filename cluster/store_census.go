package cluster

import (
	"hash/crc64"
	"hash/maphash"
)

// censusTree keeps the census in memory, so that a write need not read all records. The sum is a checksum over the records in key order.
// The checksum of a concatenation can be computed from the checksums of its parts, so each node of this search tree has the census of its
// subtree. The tree is a treap. Nodes are immutable: a write builds a new tree, which replaces the old tree once the write is on disk.
type censusTree struct {
	left, right *censusTree
	key         string
	priority    uint64
	own, all    partialCensus // of this record, and of the subtree
}

// partialCensus is the census of adjacent records.
type partialCensus struct {
	census
	shift uint64 // x^(8 * length), to append the records to others
}

var prioritySeed = maphash.MakeSeed()

// newCensusTree returns the tree of one record. Only the record's head is read.
func newCensusTree(key string, record []byte) *censusTree {
	t := &censusTree{key: key, priority: maphash.String(prioritySeed, key), own: partialCensus{shift: shiftBy(0)}}
	t.own.addRecord([]byte(key), record)
	if t.own.unreadable == 0 {
		t.own.shift = shiftBy(len(key) + headLength)
	}
	t.all = t.own
	return t
}

func (t *censusTree) totalCensus() partialCensus {
	if t == nil {
		return partialCensus{shift: shiftBy(0)}
	}
	return t.all
}

func (t *censusTree) withChildren(left, right *censusTree) *censusTree {
	c := *t
	c.left, c.right = left, right
	c.all = left.totalCensus().join(t.own).join(right.totalCensus())
	return &c
}

func (a partialCensus) join(b partialCensus) partialCensus {
	return partialCensus{
		census: census{
			count: a.count + b.count, sum: multiplyPolynomials(a.sum, b.shift) ^ b.sum, highest: max(a.highest, b.highest), unreadable: a.unreadable + b.unreadable,
		},
		shift: multiplyPolynomials(a.shift, b.shift),
	}
}

func (t *censusTree) put(n *censusTree) *censusTree {
	switch {
	case t == nil:
		return n
	case n.key == t.key:
		return n.withChildren(t.left, t.right)
	case n.priority > t.priority: // equal keys have equal priorities, so the key is not below
		return n.withChildren(t.split(n.key))
	case n.key < t.key:
		return t.withChildren(t.left.put(n), t.right)
	}
	return t.withChildren(t.left, t.right.put(n))
}

// split returns the records before and after a key.
func (t *censusTree) split(key string) (before, after *censusTree) {
	switch {
	case t == nil:
		return nil, nil
	case t.key < key:
		before, after = t.right.split(key)
		return t.withChildren(t.left, before), after
	}
	before, after = t.left.split(key)
	return before, t.withChildren(after, t.right)
}

func (t *censusTree) remove(key string) *censusTree {
	switch {
	case t == nil:
		return nil
	case key == t.key:
		return t.left.concat(t.right)
	case key < t.key:
		return t.withChildren(t.left.remove(key), t.right)
	}
	return t.withChildren(t.left, t.right.remove(key))
}

// concat joins two trees; all keys of o must be higher.
func (t *censusTree) concat(o *censusTree) *censusTree {
	switch {
	case t == nil:
		return o
	case o == nil:
		return t
	case t.priority > o.priority:
		return t.withChildren(t.left, t.right.concat(o))
	}
	return o.withChildren(t.concat(o.left), o.right)
}

// multiplyPolynomials multiplies two polynomials modulo that of crc64Table. The highest bit is the coefficient of 1.
func multiplyPolynomials(a, b uint64) (product uint64) {
	for ; a != 0; a <<= 1 {
		if a>>63 == 1 {
			product ^= b
		}
		carry := b & 1
		b >>= 1
		if carry == 1 {
			b ^= crc64.ECMA
		}
	}
	return product
}

// shiftBy returns x^(8 * length).
func shiftBy(length int) uint64 {
	power, square := uint64(1)<<63, uint64(1)<<(63-8)
	for ; length > 0; length >>= 1 {
		if length&1 == 1 {
			power = multiplyPolynomials(power, square)
		}
		square = multiplyPolynomials(square, square)
	}
	return power
}
