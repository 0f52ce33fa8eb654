package cluster

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"slices"
)

// The list of ancestors ends after about 60 versions. Chains are a version vector that reaches further back.
//
// A chain is a series of versions that one process has written, each of which descends from the one before. A version lists the newest
// ancestor that it has of each chain, and itself first. So it descends from every version of those chains up to that generation, however
// many there are. The chains follow the list of ancestors, where earlier releases ignore them and drop them when they write:
//
//	count 1 | completeAbove, uvarint | (difference to the generation before, uvarint | id of the chain 5) ...
const maxChains = 24

// chains has the form of an ancestry, with the id of a chain in place of each hash.
type chains ancestry

// ownChains has the chain of each traced object that this process has written, by key.
type ownChains map[string]ownChain

type ownChain struct {
	head    ancestor
	version Version
}

// chainsOf reads an object's chains. A version without them is a chain by itself.
func chainsOf(o Object) chains {
	generation := o.Version.Generation
	if _, r, current := readAncestry(o); current && len(r.Rest) > 0 && r.Rest[0] > 0 {
		count := r.Take(1)[0]
		c := chains{completeAbove: r.Uvarint()}
		c.list = readAncestors(&r, count, generation)
		if !r.Failed && c.list[0].generation == generation {
			return c
		}
	}
	id := sha256.Sum256(replacedKey(o.Key, o.Version))
	return chains{list: []ancestor{{generation, [shortHash]byte(id[:])}}, completeAbove: generation}
}

func chainsFrom(parents ...Object) chains {
	var all chains
	for _, o := range parents {
		if o.Version.Generation > 0 {
			its := chainsOf(o)
			all.list, all.completeAbove = append(all.list, its.list...), max(all.completeAbove, its.completeAbove)
		}
	}
	return all
}

// contains reports whether a version is on one of the chains. sure is false if its chain may have been dropped.
func (c chains) contains(o Object) (known, sure bool) {
	wanted := chainsOf(o).list[0]
	known = slices.ContainsFunc(c.list, func(head ancestor) bool { return head.hash == wanted.hash && head.generation >= wanted.generation })
	return known, known || wanted.generation > c.completeAbove
}

// encode returns the newest head of each chain. It drops the chains with the oldest heads when there are too many.
func (c chains) encode(generation uint64) []byte {
	var heads []ancestor
	for _, head := range slices.SortedFunc(slices.Values(c.list), ancestor.compare) {
		switch {
		case slices.ContainsFunc(heads, func(newer ancestor) bool { return newer.hash == head.hash }):
		case len(heads) == maxChains:
			c.completeAbove = max(c.completeAbove, head.generation)
		default:
			heads = append(heads, head)
		}
	}
	b := binary.AppendUvarint([]byte{byte(len(heads))}, c.completeAbove)
	for _, head := range heads {
		b, generation = appendAncestor(b, generation, head), head.generation
	}
	return b
}

// extendChain adds a new version to this process's chain and returns its head. It starts a new chain if no parent descends from the last
// version of the current chain, because that write was lost or failed. The caller holds writing.
func (w ownChains) extendChain(o Object, parents []Object) ancestor {
	own, continues := w[o.Key]
	if continues {
		continues = slices.Contains(chainsFrom(parents...).list, own.head) || slices.ContainsFunc(parents, func(parent Object) bool {
			known, _ := parent.Knows(own.version) // another host may have written the same version
			return known
		})
	}
	if !continues {
		_, _ = rand.Read(own.head.hash[:]) // it never fails
	}
	own.head.generation, own.version = o.Version.Generation, o.Version
	w[o.Key] = own
	return own.head
}

// addAncestry adds the ancestry and the chains of a new version to its Past. The caller holds the writing lock.
func (w ownChains) addAncestry(o *Object, parents ...Object) {
	c := chainsFrom(parents...)
	c.list = append(c.list, w.extendChain(*o, parents))
	entries := ancestryEntries(append(ancestryFrom(parents...).encode(o.Version.Generation), c.encode(o.Version.Generation)...))
	o.Past = slices.Concat(o.Past[max(0, len(o.Past)+len(entries)-maxPast):], entries)
}
