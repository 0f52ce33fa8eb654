package cluster

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/picketd/picket/cluster/internal/wire"
)

// maxPast bounds the entries of Object.Past.
const maxPast = 100

// nextVersion returns the result of applying a write to the previous version. For a new key, previous is a tombstone of generation 0.
func nextVersion(previous Object, w Write) Object {
	o := Object{
		Key: w.Key, Version: Version{Generation: previous.Version.Generation + 1, Hash: w.Hash}, Deleted: w.Deleted,
		Birth: previous.Birth, Body: bytes.Clone(w.Body), Content: w.Content, Author: w.Author,
	}
	if o.Content == ([32]byte{}) {
		o.Content = w.Hash
	}
	switch {
	case w.Deleted:
		o.Version.Hash, o.Content, o.Body = [32]byte{}, [32]byte{}, nil
	case previous.Deleted:
		o.Birth = o.Version.Generation
	}
	var contents [][32]byte
	for _, merged := range w.Merges {
		contents = append(contents, merged.Contents()...)
	}
	if w.Past == nil {
		w.Past = previous.Contents()
	}
	o.Past = trimPast(append(contents, w.Past...), o)
	return o
}

// Contents returns the hashes of all contents that the object has had, the current one last.
func (o Object) Contents() [][32]byte {
	contents := slices.Clip(o.Past)
	if slices.ContainsFunc(contents, isAncestry) {
		contents = slices.DeleteFunc(slices.Clone(contents), isAncestry)
	}
	if o.Deleted {
		return contents
	}
	return append(contents, o.Content)
}

// HistoryFull reports whether the object may have had contents that Contents no longer returns.
func (o Object) HistoryFull() bool { return len(o.Contents()) >= maxPast-ancestryParts-chainParts }

// trimPast keeps the last maxPast distinct hashes, without that of the current content.
func trimPast(past [][32]byte, o Object) [][32]byte {
	var kept [][32]byte
	for _, hash := range slices.Backward(past) {
		if current := !o.Deleted && hash == o.Content; !current && !slices.Contains(kept, hash) && len(kept) < maxPast {
			kept = append(kept, hash)
		}
	}
	slices.Reverse(kept)
	return kept
}

// A traced object (Store.Trace) lists the versions that it descends from. With it hosts distinguish a write that replaced another from
// a concurrent write. The list is stored at the end of Past, which every release keeps unchanged, in tombstones too. One entry is
//
//	mark 6 | number 1 | part of the list 25
//
// and the joined parts are
//
//	generation of the object 8 | completeAbove 8 | count 1 | (difference to the generation before, uvarint | start of the hash 5) ... | chains
//
// A release without ancestry copies the entries to the version that it writes. The generation in the list shows that it did.
const (
	ancestryMark  = "\xffpckt\x01"
	ancestryPart  = 32 - len(ancestryMark) - 1
	ancestryHead  = 8 + 8 + 1
	ancestryParts = 16 // at most; they take room from the hashes of earlier contents
	chainParts    = 8  // usually at most, in addition
	shortHash     = 5
	// fullAncestry is the length from which a list of ancestors may have dropped some.
	fullAncestry = 50
)

// ancestor identifies a version by its generation and the start of its hash.
type ancestor struct {
	generation uint64
	hash       [shortHash]byte
}

func ancestorOf(v Version) ancestor {
	return ancestor{v.Generation, [shortHash]byte(v.Hash[:shortHash])}
}

func (a ancestor) compare(b ancestor) int {
	return cmp.Or(cmp.Compare(b.generation, a.generation), bytes.Compare(b.hash[:], a.hash[:]))
}

// ancestry lists the versions that an object descends from, the highest first.
type ancestry struct {
	list []ancestor
	// completeAbove is the generation above which the list has all ancestors.
	completeAbove uint64
}

// ancestryOf reads an object's ancestry. If a release without ancestry wrote the object, the list is that of an earlier version and
// incomplete.
func ancestryOf(o Object) ancestry {
	a, _, _ := readAncestry(o)
	return a
}

// readAncestry is like ancestryOf. It also returns the bytes after the list, and whether the list was written for this version.
func readAncestry(o Object) (a ancestry, rest wire.Reader, current bool) {
	unknown := ancestry{completeAbove: o.Version.Generation}
	var b []byte
	for _, entry := range o.Past {
		if isAncestry(entry) && int(entry[len(ancestryMark)])*ancestryPart == len(b) {
			b = append(b, entry[len(ancestryMark)+1:]...)
		}
	}
	if len(b) < ancestryHead {
		return unknown, rest, false
	}
	generation := binary.BigEndian.Uint64(b)
	a, rest = ancestry{completeAbove: binary.BigEndian.Uint64(b[8:])}, wire.Reader{Rest: b[ancestryHead:]}
	current = generation == o.Version.Generation
	if !current {
		a.completeAbove = o.Version.Generation
	}
	a.list = readAncestors(&rest, b[ancestryHead-1], generation)
	if rest.Failed {
		return unknown, rest, false
	}
	return a, rest, current
}

func appendAncestor(b []byte, above uint64, one ancestor) []byte {
	return append(binary.AppendUvarint(b, above-one.generation), one.hash[:]...)
}

func readAncestors(r *wire.Reader, count byte, generation uint64) (list []ancestor) {
	for range count {
		generation -= r.Uvarint()
		one := ancestor{generation: generation}
		copy(one.hash[:], r.Take(shortHash))
		list = append(list, one)
	}
	return list
}

func isAncestry(entry [32]byte) bool { return string(entry[:len(ancestryMark)]) == ancestryMark }

// ancestryFrom returns the ancestry of an object that is written with knowledge of these versions.
func ancestryFrom(parents ...Object) ancestry {
	var a ancestry
	for _, o := range parents {
		if o.Version.Generation == 0 {
			continue // it never existed
		}
		its := ancestryOf(o)
		a.list = append(append(a.list, ancestorOf(o.Version)), its.list...)
		a.completeAbove = max(a.completeAbove, min(its.completeAbove, o.Version.Generation-1))
	}
	slices.SortFunc(a.list, ancestor.compare)
	a.list = slices.Compact(a.list)
	return a
}

// encode returns the list for an object of this generation. It drops the oldest ancestors when there is no room.
func (a ancestry) encode(generation uint64) []byte {
	var list []byte
	count, last, floor := 0, generation, a.completeAbove
	for _, one := range a.list {
		next := appendAncestor(nil, last, one)
		if ancestryHead+len(list)+len(next) > ancestryParts*ancestryPart {
			floor = max(floor, one.generation)
			break
		}
		list, last, count = append(list, next...), one.generation, count+1
	}
	b := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, generation), floor)
	return append(append(b, byte(count)), list...)
}

// ancestryEntries splits an encoded ancestry into entries of Past.
func ancestryEntries(b []byte) (entries [][32]byte) {
	for part := range slices.Chunk(b, ancestryPart) {
		entries = append(entries, ancestryEntry(len(entries), part))
	}
	return entries
}

func ancestryEntry(number int, part []byte) (entry [32]byte) {
	copy(entry[copy(entry[:], ancestryMark):], []byte{byte(number)})
	copy(entry[len(ancestryMark)+1:], part)
	return entry
}

// Knows reports whether o contains the changes of another version: it descends from that version, or from a later one with the same
// content. sure is false if the ancestry does not reach back that far.
func (o Object) Knows(other Version) (known, sure bool) {
	if o.Version == other {
		return true, true
	}
	if other.Generation >= o.Version.Generation {
		return false, true
	}
	a, wanted := ancestryOf(o), ancestorOf(other)
	same := func(one ancestor) bool { return one.hash == wanted.hash && one.generation >= wanted.generation }
	if same(ancestorOf(o.Version)) || slices.ContainsFunc(a.list, same) {
		return true, true
	}
	return false, other.Generation > a.completeAbove
}

// DescendsFrom is like Knows, but takes the whole other object. The result is certain after any number of changes, unless a release without
// chains, or more than maxChains processes, wrote in between. It is always certain if other is a tombstone.
func (o Object) DescendsFrom(other Object) (known, sure bool) {
	known, sure = o.Knows(other.Version)
	switch {
	case sure:
		return known, true
	case other.Deleted: // an object that has existed since before the deletion does not descend from it
		return o.Birth > other.Version.Generation, true
	case other.Withheld:
		return false, false
	}
	return chainsOf(o).contains(other)
}

// Outgrew reports whether the object was changed so often that its list of ancestors ends above a version.
func (o Object) Outgrew(v Version) bool {
	list := ancestryOf(o).list
	return len(list) >= fullAncestry && v.Generation <= list[len(list)-1].generation
}
