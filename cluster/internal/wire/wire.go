// Package wire encodes the parts of records and messages: numbers, fields with a length prefix, checksums.
package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

const (
	// MaxElements bounds the elements of one message: reading one costs many times its bytes.
	MaxElements = 1 << 14
	// MaxKey is the maximum length of an element's key, in bytes.
	MaxKey = 1024
)

// ErrTooMany reports a message with more than MaxElements elements.
var ErrTooMany = fmt.Errorf("the message has more than %d elements", MaxElements)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Sum returns the checksum that binds a record to its key.
func Sum(key string, b []byte) uint32 {
	return crc32.Update(crc32.Checksum([]byte(key), castagnoli), castagnoli, b)
}

// AppendBytes appends a length prefix and v.
func AppendBytes[T string | []byte](b []byte, v T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(v))), v...)
}

// Reader reads the fields of a record in order. Failed is set at the first missing field.
type Reader struct {
	Rest   []byte
	Failed bool
}

func (f *Reader) Take(n uint64) []byte {
	if f.Failed || n > uint64(len(f.Rest)) {
		f.Failed = true
		return nil
	}
	b := f.Rest[:n]
	f.Rest = f.Rest[n:]
	return b
}

func (f *Reader) Uvarint() uint64 {
	v, n := binary.Uvarint(f.Rest)
	f.Failed = f.Failed || n <= 0
	f.Take(uint64(max(n, 0)))
	return v
}

func (f *Reader) Varint() int64 {
	v, n := binary.Varint(f.Rest)
	f.Failed = f.Failed || n <= 0
	f.Take(uint64(max(n, 0)))
	return v
}

func (f *Reader) Bytes() []byte { return f.Take(f.Uvarint()) }

// Hashes reads up to most hashes.
func (f *Reader) Hashes(most int) [][32]byte {
	n := f.Uvarint()
	if n > uint64(most) {
		f.Failed = true
		return nil
	}
	var hashes [][32]byte
	for range n {
		var hash [32]byte
		copy(hash[:], f.Take(uint64(len(hash))))
		hashes = append(hashes, hash)
	}
	return hashes
}

// Record is an element as it is sent.
type Record struct {
	Set  byte // index of the replica
	Key  string
	Data []byte
}

// AppendRecord appends set 1 | key | data, the last two with a length prefix.
func AppendRecord(b []byte, r Record) []byte {
	b = append(b, r.Set)
	b = AppendBytes(b, r.Key)
	return AppendBytes(b, r.Data)
}

// DecodeRecords reads the records whose set index is below sets. It skips the others, which belong to later releases.
func DecodeRecords(b []byte, sets int) ([]Record, error) {
	var list []Record
	count := 0
	for r := (&Reader{Rest: b}); len(r.Rest) > 0; count++ {
		set := r.Take(1)
		key, data := r.Bytes(), r.Bytes()
		switch {
		case r.Failed || len(key) > MaxKey:
			return nil, errors.New("the records are truncated")
		case count == MaxElements:
			return nil, ErrTooMany
		case int(set[0]) < sets:
			list = append(list, Record{Set: set[0], Key: string(key), Data: data})
		}
	}
	return list, nil
}

// AppendKeys appends keys with a length prefix each.
func AppendKeys(b []byte, keys []string) []byte {
	for _, key := range keys {
		b = AppendBytes(b, key)
	}
	return b
}

// DecodeKeys reads the keys that AppendKeys has written.
func DecodeKeys(b []byte) ([]string, error) {
	var keys []string
	for r := (&Reader{Rest: b}); len(r.Rest) > 0; {
		key := r.Bytes()
		switch {
		case r.Failed || len(key) > MaxKey:
			return nil, errors.New("the keys are truncated")
		case len(keys) == MaxElements:
			return nil, ErrTooMany
		}
		keys = append(keys, string(key))
	}
	return keys, nil
}
