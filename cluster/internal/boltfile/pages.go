package boltfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
)

// bbolt trusts its file: a damaged page makes it panic in its own goroutines, recurse for ever, read behind the end of the file
// (SIGBUS) or, worst, return fewer objects than were stored. So pageWalk first reads every page that bbolt would reach, without a
// memory map. It checks more than bbolt can: the elements of a page must fill it without gaps, which reveals a changed count or
// length. The layout is bbolt's file format 2.
const (
	boltMagic   = 0xED0CDAED
	boltVersion = 2

	PageHeader    = 16 // id 8, flags 2, count 2, overflow 4
	ElementHeader = 16 // leaf: flags 4, pos 4, key size 4, value size 4; branch: pos 4, key size 4, page id 8
	bucketHeader  = 16 // root page 8, sequence 8
	MetaLength    = 64

	PageBranch = 0x01
	PageLeaf   = 0x02

	ElementBucket = 0x01

	minPageSize, maxPageSize = 1 << 10, 1 << 24 // the range in which bbolt looks for them

	// maxDepth bounds the pages between a root and a leaf, including nested buckets.
	maxDepth = 32
)

// ErrCorrupt wraps all damage that Walk finds. Other errors are read errors.
var ErrCorrupt = errors.New("the file is damaged")

func corruptionError(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrCorrupt, fmt.Sprintf(format, args...))
}

// boltMeta is one of the two meta pages. bbolt writes them in turn: the other one is the state before the last transaction.
type boltMeta struct {
	pageSize uint32
	root     uint64
	pages    uint64 // all page ids are below it
	txid     uint64
}

// readMeta reads a meta page. ok is false if it is damaged.
func readMeta(r io.ReaderAt, offset int64) (m boltMeta, ok bool, err error) {
	var b [PageHeader + MetaLength]byte
	if n, err := r.ReadAt(b[:], offset); n < len(b) {
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return m, false, err
	}
	meta := b[PageHeader:]
	sum := fnv.New64a()
	_, _ = sum.Write(meta[:MetaLength-8])
	ne := binary.NativeEndian
	if ne.Uint32(meta) != boltMagic || ne.Uint32(meta[4:]) != boltVersion || ne.Uint64(meta[56:]) != sum.Sum64() {
		return m, false, nil
	}
	m = boltMeta{pageSize: ne.Uint32(meta[8:]), root: ne.Uint64(meta[16:]), pages: ne.Uint64(meta[40:]), txid: ne.Uint64(meta[48:])}
	return m, m.pageSize >= minPageSize, nil
}

// newestMeta finds the state that bbolt would open. intact is false if only one meta page is readable, which may be the older one.
func newestMeta(r io.ReaderAt) (newest boltMeta, intact bool, err error) {
	first, ok0, err := readMeta(r, 0)
	if err != nil {
		return newest, false, err
	}
	sizes := []uint32{first.pageSize}
	if !ok0 { // the first page is damaged, so try all page sizes to find the second
		sizes = nil
		for size := uint32(minPageSize); size <= maxPageSize; size *= 2 {
			sizes = append(sizes, size)
		}
	}
	for _, size := range sizes {
		second, ok1, err := readMeta(r, int64(size))
		switch {
		case err != nil:
			return newest, false, err
		case ok1 && second.pageSize != size:
			return newest, false, corruptionError("its meta pages disagree on the page size, %d or %d bytes", size, second.pageSize)
		case ok0 && ok1 && first.txid > second.txid, ok0 && !ok1:
			return first, ok1, nil
		case ok1:
			return second, ok0, nil
		}
	}
	return newest, false, corruptionError("both meta pages are damaged")
}

// visitor is called for a key and its value. bucket names the top-level bucket. The slices are valid only during the call.
type visitor func(bucket, key, value []byte)

// pageWalk visits every key and value of a bbolt file.
type pageWalk struct {
	file  io.ReaderAt
	meta  boltMeta
	seen  map[uint64]bool
	visit visitor
}

// Walk checks all pages of the newest state and calls visit for every key and value. It returns ErrCorrupt if a page is damaged, and other
// errors if the file cannot be read. intact is false if the last transaction may be lost.
func Walk(file io.ReaderAt, visit visitor) (intact bool, err error) {
	meta, intact, err := newestMeta(file)
	if err != nil {
		return false, err
	}
	w := &pageWalk{file: file, meta: meta, seen: map[uint64]bool{}, visit: visit}
	return intact, w.walkPage(meta.root, keyRange{}, nil, 0)
}

// keyRange bounds the keys of a page: from is included, to is not; nil is no bound.
type keyRange struct{ from, to []byte }

// walkPage checks a page and all pages below it. bucket is nil in the tree of the top-level buckets.
func (w *pageWalk) walkPage(id uint64, keys keyRange, bucket []byte, depth int) error {
	if depth > maxDepth {
		return corruptionError("page %d is nested too deeply", id)
	}
	b, err := w.readPage(id)
	if err != nil {
		return err
	}
	switch flags := binary.NativeEndian.Uint16(b[8:]); flags {
	case PageLeaf:
		err = w.walkLeaf(b, keys, bucket, depth)
	case PageBranch:
		err = w.walkBranch(b, keys, bucket, depth)
	default:
		err = corruptionError("unexpected page type %#x", flags)
	}
	if err != nil {
		return fmt.Errorf("page %d: %w", id, err)
	}
	return nil
}

// readPage reads a page and its overflow pages. Every page may occur once in the tree.
func (w *pageWalk) readPage(id uint64) ([]byte, error) {
	b, err := w.readAt(id, 1)
	if err != nil {
		return nil, err
	}
	if own := binary.NativeEndian.Uint64(b); own != id {
		return nil, corruptionError("page %d has the number %d", id, own)
	}
	n := 1 + uint64(binary.NativeEndian.Uint32(b[12:]))
	if n > 1 {
		b, err = w.readAt(id, n)
		if err != nil {
			return nil, err
		}
	}
	for i := range n {
		if w.seen[id+i] {
			return nil, corruptionError("page %d is used twice", id+i)
		}
		w.seen[id+i] = true
	}
	return b, nil
}

func (w *pageWalk) readAt(id, n uint64) ([]byte, error) {
	if id < 2 || id >= w.meta.pages || n > w.meta.pages-id {
		return nil, corruptionError("page %d, with length %d, is beyond the last of %d pages", id, n, w.meta.pages)
	}
	size := int64(w.meta.pageSize)
	// Detect a truncated file before allocating the size that a damaged page claims.
	var last [1]byte
	if _, err := w.file.ReadAt(last[:], int64(id+n)*size-1); err != nil {
		return nil, readError(id, err)
	}
	b := make([]byte, int64(n)*size)
	if _, err := w.file.ReadAt(b, int64(id)*size); err != nil {
		return nil, readError(id, err)
	}
	return b, nil
}

func readError(id uint64, err error) error {
	if errors.Is(err, io.EOF) {
		return corruptionError("page %d is beyond the end of the file", id)
	}
	return err
}

func (w *pageWalk) walkLeaf(b []byte, keys keyRange, bucket []byte, depth int) error {
	return forEachElement(b, keys, func(header, key, value []byte) error {
		nested := binary.NativeEndian.Uint32(header)
		switch {
		case nested == ElementBucket && bucket == nil:
			return w.walkBucket(key, value, key, depth)
		case nested == ElementBucket:
			return w.walkBucket(key, value, bucket, depth)
		case nested != 0 || bucket == nil:
			return corruptionError("element %q has the flags %#x", key, nested)
		}
		w.visit(bucket, key, value)
		return nil
	})
}

// walkBucket checks a nested bucket. A small bucket stores its only page inline in the value.
func (w *pageWalk) walkBucket(key, value, top []byte, depth int) error {
	if len(value) < bucketHeader {
		return corruptionError("bucket %q has no root", key)
	}
	if root := binary.NativeEndian.Uint64(value); root != 0 {
		return w.walkPage(root, keyRange{}, top, depth+1)
	}
	inline := value[bucketHeader:]
	if len(inline) < PageHeader || binary.NativeEndian.Uint16(inline[8:]) != PageLeaf || depth > maxDepth {
		return corruptionError("bucket %q has no page", key)
	}
	return w.walkLeaf(inline, keyRange{}, top, depth+1)
}

func (w *pageWalk) walkBranch(b []byte, keys keyRange, bucket []byte, depth int) error {
	type child struct {
		id  uint64
		key []byte
	}
	var children []child
	err := forEachElement(b, keys, func(header, key, _ []byte) error {
		children = append(children, child{binary.NativeEndian.Uint64(header[8:]), key})
		return nil
	})
	if err == nil && len(children) == 0 {
		return corruptionError("the branch page has no children")
	}
	for i, c := range children {
		if err != nil {
			return err
		}
		within := keyRange{from: c.key, to: keys.to}
		if i+1 < len(children) {
			within.to = children[i+1].key
		}
		err = w.walkPage(c.id, within, bucket, depth+1)
	}
	return err
}

// forEachElement calls each for every element of a page, in order. It checks that the layout is bbolt's: the headers, then the keys and
// values without gaps, sorted by key.
func forEachElement(b []byte, keys keyRange, each func(header, key, value []byte) error) error {
	ne := binary.NativeEndian
	flags, count := ne.Uint16(b[8:]), int(ne.Uint16(b[10:]))
	next := uint64(PageHeader + count*ElementHeader)
	if next > uint64(len(b)) {
		return corruptionError("%d elements do not fit", count)
	}
	if count == 0 && len(b) >= PageHeader+ElementHeader && !bytes.Equal(b[PageHeader:PageHeader+ElementHeader], make([]byte, ElementHeader)) {
		return corruptionError("the page has elements, but its count is 0")
	}
	previous := keys.from
	for i := range count {
		at := PageHeader + i*ElementHeader
		header := b[at : at+ElementHeader]
		pos, keySize, valueSize := ne.Uint32(header), ne.Uint32(header[4:]), uint32(0)
		if flags == PageLeaf {
			pos, keySize, valueSize = ne.Uint32(header[4:]), ne.Uint32(header[8:]), ne.Uint32(header[12:])
		}
		end := next + uint64(keySize) + uint64(valueSize)
		if uint64(at)+uint64(pos) != next || keySize == 0 || end > uint64(len(b)) {
			return corruptionError("element %d is in the wrong place", i)
		}
		key := b[next : next+uint64(keySize)]
		order := bytes.Compare(previous, key)
		if order > 0 || (order == 0 && i > 0) || (keys.to != nil && bytes.Compare(key, keys.to) >= 0) {
			return corruptionError("key %q is out of order", key)
		}
		if err := each(header, key, b[next+uint64(keySize):end]); err != nil {
			return err
		}
		previous, next = key, end
	}
	if inline := ne.Uint64(b) == 0; inline && next != uint64(len(b)) {
		return corruptionError("an inline page has %d bytes, its elements fill %d", len(b), next)
	}
	return nil
}
