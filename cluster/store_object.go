package cluster

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/picketd/picket/cluster/internal/wire"
)

// Version orders the writes of one object: the higher generation wins, then the higher hash. Every host computes the same winner.
type Version struct {
	Generation uint64
	Hash       [32]byte // of the user's content, computed by the caller
}

// Compare returns -1, 0 or 1.
func (v Version) Compare(o Version) int {
	if c := cmp.Compare(v.Generation, o.Generation); c != 0 {
		return c
	}
	return bytes.Compare(v.Hash[:], o.Hash[:])
}

// Object is a replicated object with its metadata. A tombstone (Deleted) keeps the object from coming back, until a deletion
// list replaces it (store_deletions.go).
type Object struct {
	Key     string // "DaemonSet/default/web"; opaque here
	Version Version
	Deleted bool
	// Birth is the generation of the write that created the object after its last deletion; uids derive from it.
	Birth uint64
	Body  []byte
	// Content is the hash of what the author wrote, a manifest file for example, before it was merged with other authors' fields. A
	// tombstone has zero. It does not order versions.
	Content [32]byte
	// Past holds the hashes of earlier contents, newest last, and after them the ancestry of a traced object (store_ancestry.go): at most
	// 100 entries in all. Tombstones keep them too. Contents returns the hashes without the ancestry.
	Past [][32]byte

	Author string    // certificate name, "file:/etc/picket/manifests.d/web.yaml", ...
	Origin string    // node that accepted the write
	Time   time.Time // for display only

	// Credential and Signature are the origin's. They cover the key, the fleet's name and everything above, so no relay can alter
	// an object.
	Credential []byte
	Signature  []byte

	// Withheld reports that the object is private and its content is not on this host: Body, Content and Past are empty. See store_private.go.
	Withheld bool

	private    bool
	salt       [saltLength]byte
	commitment [32]byte // of a private object's content

	extension []byte // fields of a later release, signed too; nil when there are none
}

// MaxBody is the largest body of an object, in bytes.
const MaxBody = 4 << 20

// TooLargeError reports an object whose body is larger than MaxBody.
type TooLargeError struct {
	Key  string
	Size int
}

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("%s is %d bytes including its history; the limit is %d", e.Key, e.Size, MaxBody)
}

// An object is stored and sent as a record. Checksums bind it to its key:
//
//	format 1 | flags 1 | generation 8 | birth 8 | hash 32 | headSum 4 | author, origin, time, content 32, past, body | credential, signature | sum 4
//
// The head, up to headSum, is the same in every format, so the version of an unreadable record is known. Numbers are big endian,
// fields of variable length have a length prefix. The signature covers everything before the credential. Format 1 has no credential
// and no signature. Format 3 has an extension after the body, for fields of later releases; a release that does not know them keeps
// and forwards them. Format 4 is for private objects (store_private.go).
const (
	recordFormat         = 2
	recordFormatExtended = 3
	recordFormatPrivate  = 4

	headLength = 1 + 1 + 8 + 8 + 32
	sumLength  = 4

	flagDeleted = 1
)

// recordHead is the readable part of a record that is damaged or has a newer format.
type recordHead struct {
	version Version
	birth   uint64
	deleted bool
}

// encode returns an object's record. Equal objects have equal records.
func encode(o Object) []byte { return o.encodeWith(nil) }

// encodeWith returns the record with a private object's content encrypted; nil keeps it readable.
func (o Object) encodeWith(keys contentKeys) []byte {
	b := o.appendSigned(make([]byte, 0, headLength+2*sumLength+len(o.Author)+len(o.Origin)+(1+len(o.Past))*len(o.Version.Hash)+
		len(o.Body)+len(o.Credential)+len(o.Signature)+7*binary.MaxVarintLen64))
	b = wire.AppendBytes(b, o.Credential)
	b = wire.AppendBytes(b, o.Signature)
	if o.private {
		b = wire.AppendBytes(b, keys.encryptContent(o))
	}
	return binary.BigEndian.AppendUint32(b, wire.Sum(o.Key, b))
}

const objectContext = "picket object\x00"

// signedMessage returns the bytes that the signature covers. They include the fleet's name, so that no other fleet with the same
// authority accepts the object.
func (o Object) signedMessage(fleet string) []byte {
	b := wire.AppendBytes([]byte(objectContext), fleet)
	b = wire.AppendBytes(b, o.Key)
	return o.appendSigned(b)
}

func (o Object) appendSigned(b []byte) []byte {
	start := len(b)
	var flags byte
	if o.Deleted {
		flags |= flagDeleted
	}
	format := byte(recordFormat)
	switch {
	case o.private:
		format = recordFormatPrivate
	case o.extension != nil:
		format = recordFormatExtended
	}
	b = append(b, format, flags)
	b = binary.BigEndian.AppendUint64(b, o.Version.Generation)
	b = binary.BigEndian.AppendUint64(b, o.Birth)
	b = append(b, o.Version.Hash[:]...)
	b = binary.BigEndian.AppendUint32(b, wire.Sum(o.Key, b[start:]))
	b = wire.AppendBytes(b, o.Author)
	b = wire.AppendBytes(b, o.Origin)
	b = binary.AppendVarint(b, o.Time.UnixMilli())
	if o.private {
		return wire.AppendBytes(append(b, o.commitment[:]...), o.extension)
	}
	b = o.appendContent(b)
	if o.extension != nil {
		b = wire.AppendBytes(b, o.extension)
	}
	return b
}

func (o Object) appendContent(b []byte) []byte {
	b = append(b, o.Content[:]...)
	b = binary.AppendUvarint(b, uint64(len(o.Past)))
	for _, hash := range o.Past {
		b = append(b, hash[:]...)
	}
	return wire.AppendBytes(b, o.Body)
}

func (o *Object) readContent(r *wire.Reader) {
	copy(o.Content[:], r.Take(uint64(len(o.Content))))
	o.Past = r.Hashes(maxPast)
	if body := r.Bytes(); len(body) > 0 {
		o.Body = bytes.Clone(body)
	}
}

// decodeHead reads the head, which is the same in every format.
func decodeHead(key string, b []byte) (recordHead, error) {
	if len(b) < headLength+sumLength {
		return recordHead{}, fmt.Errorf("the record is too short (%d bytes)", len(b))
	}
	if wire.Sum(key, b[:headLength]) != binary.BigEndian.Uint32(b[headLength:]) {
		return recordHead{}, errors.New("the checksum of the record's header is wrong")
	}
	h := recordHead{deleted: b[1]&flagDeleted != 0, birth: binary.BigEndian.Uint64(b[10:])}
	h.version.Generation = binary.BigEndian.Uint64(b[2:])
	copy(h.version.Hash[:], b[18:])
	return h, nil
}

// decode reads a record. The object shares no memory with it: bbolt's pages are invalid after the transaction.
func decode(key string, b []byte) (Object, error) { return decodeWith(key, b, nil) }

// decodeWith reads a record whose content may be encrypted.
func decodeWith(key string, b []byte, keys contentKeys) (Object, error) {
	o, content, err := decodeRecord(key, b)
	if err == nil && o.private {
		err = keys.decryptContent(&o, content)
	}
	return o, err
}

// decodeRecord reads a record, but not the content of a private object, which it returns as it is stored.
func decodeRecord(key string, b []byte) (o Object, content []byte, err error) {
	h, err := decodeHead(key, b)
	if err != nil {
		return Object{}, nil, err
	}
	if b[0] > recordFormatPrivate || b[1]&^flagDeleted != 0 {
		return Object{}, nil, &newerError{what: fmt.Sprintf("the record has format %d, flags %#x", b[0], b[1])}
	}
	end := len(b) - sumLength
	if end < headLength+sumLength || wire.Sum(key, b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return Object{}, nil, errors.New("the checksum of the record is wrong")
	}
	r := wire.Reader{Rest: b[headLength+sumLength : end]}
	o = Object{Key: key, Version: h.version, Deleted: h.deleted, Birth: h.birth}
	o.Author = string(r.Bytes())
	o.Origin = string(r.Bytes())
	o.Time = time.UnixMilli(r.Varint()).UTC()
	o.private = b[0] == recordFormatPrivate
	if o.private {
		copy(o.commitment[:], r.Take(uint64(len(o.commitment))))
	} else {
		o.readContent(&r)
	}
	if b[0] >= recordFormatExtended {
		o.extension = bytes.Clone(r.Bytes())
		if o.private && len(o.extension) == 0 {
			o.extension = nil
		}
	}
	if b[0] > 1 {
		o.Credential, o.Signature = bytes.Clone(r.Bytes()), bytes.Clone(r.Bytes())
	}
	if o.private {
		content = r.Bytes()
	}
	if r.Failed || len(r.Rest) > 0 {
		return Object{}, nil, errors.New("the record has the wrong length")
	}
	return o, content, nil
}

// newerError reports data of a later release that this one cannot read.
type newerError struct{ what string }

func (e *newerError) Error() string { return e.what + ": it was written by a newer picketd" }
