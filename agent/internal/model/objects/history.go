package objects

import (
	"crypto/sha256"
	"encoding/json"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/filemerge"
)

// Objects record their earlier contents (cluster.Object.Past), so that a manifest file that reaches a host late does not restore replaced
// content. The first release identifies a content by manifest.AppliedHash, which changes when a release adds a default. So every write also
// stores a mark, derived from manifest.WrittenHash. The mark also distinguishes contents of files from contents that were only applied by
// hand. A content without a mark counts as a file's.
const (
	markFile = "\xffpckt\x02f"
	markHand = "\xffpckt\x02h"
)

// Content is the hash that identifies one content of an object in the store.
type Content = [sha256.Size]byte

// Hashes are an object's manifest.WrittenHash and manifest.AppliedHash, which are expensive.
type Hashes struct{ Written, Applied Content }

// HashesOf returns the hashes of an object.
func HashesOf(object manifest.Object) Hashes {
	if object.GetAnnotations()[corev1.LastAppliedConfigAnnotation] == "" {
		hash := manifest.Hash(object)
		return Hashes{Written: hash, Applied: hash}
	}
	return Hashes{Written: manifest.WrittenHash(object), Applied: manifest.AppliedHash(object)}
}

func newMark(kind string, written Content) Content {
	copy(written[:], kind)
	return written
}

// IsMark reports whether an element of a history is the mark of the next content.
func IsMark(c Content) bool { return strings.HasPrefix(string(c[:]), markFile[:len(markFile)-1]) }

// history lists the contents of an object and their marks, ordered by when the object had them last. Each mark is before its content.
type history []Content

// HistoryOf returns an object's history. It recomputes the mark of the current content, which a release without marks may have written.
func HistoryOf(o cluster.Object) history {
	var object manifest.Object
	if !o.Deleted && !o.Withheld {
		object, _, _ = Read(o)
	}
	return historyOfDecoded(o, object)
}

// Succession returns the hashes of an object that replaces a stored version, and the history of that version. was is the result of Read;
// nil if the version is deleted or unreadable. If this door has just stored the same manifest, it is hashed once instead of three times.
func (c Written) Succession(previous cluster.Object, was, object manifest.Object) (Hashes, history) {
	const key = corev1.LastAppliedConfigAnnotation
	if text := object.GetAnnotations()[key]; was == nil || !c.Has(previous) || !json.Valid([]byte(text)) || text != was.GetAnnotations()[key] {
		return HashesOf(object), historyOfDecoded(previous, was)
	}
	written := manifest.WrittenHash(object)
	return Hashes{Written: written, Applied: previous.Content}, markedHistory(previous, written)
}

func historyOfDecoded(o cluster.Object, object manifest.Object) history {
	switch {
	case o.Key == "" || o.Withheld:
		return nil // there is no object, or its content is not here
	case object == nil:
		return o.Contents()
	}
	return markedHistory(o, manifest.WrittenHash(object))
}

// markedHistory returns the history of an object whose current content has a manifest.WrittenHash.
func markedHistory(o cluster.Object, written Content) history {
	contents := o.Contents()
	past, present := contents[:len(contents)-1], contents[len(contents)-1]
	last := newMark(markFile, written)
	if hand := newMark(markHand, written); slices.Contains(past, hand) && !slices.Contains(past, last) {
		last = hand
	}
	past = slices.DeleteFunc(slices.Clone(past), func(c Content) bool { return c == last })
	return append(past, last, present)
}

// Before returns the history to store with a new content: h, followed by the mark of the new content.
func (h history) Before(object Hashes, author string) history {
	file, hand := newMark(markFile, object.Written), newMark(markHand, object.Written)
	if !strings.HasPrefix(author, FileAuthor) && (h.byHand(object) || h.index(object) < 0) {
		return append(slices.Clone(h), hand)
	}
	return append(slices.DeleteFunc(slices.Clone(h), func(c Content) bool { return c == hand }), file)
}

// Has reports whether the object had this content.
func (h history) Has(object manifest.Object) bool { return h.Index(object) >= 0 }

// Index returns the position of an object's content in the history, or -1.
func (h history) Index(object manifest.Object) int { return h.index(HashesOf(object)) }

func (h history) index(object Hashes) int {
	known := []Content{object.Applied, newMark(markFile, object.Written), newMark(markHand, object.Written)}
	return slices.IndexFunc(h, func(c Content) bool { return slices.Contains(known, c) })
}

// ByHand reports whether the object had this content, but never from a file.
func (h history) ByHand(object manifest.Object) bool { return h.byHand(HashesOf(object)) }

func (h history) byHand(object Hashes) bool {
	hand := false
	for _, written := range []Content{object.Written, object.Applied} { // the second hash if it was created, not applied
		if slices.Contains(h, newMark(markFile, written)) {
			return false
		}
		hand = hand || slices.Contains(h, newMark(markHand, written))
	}
	return hand
}

// HasFileContent reports whether the object has had a content that may be in a manifest file.
func (h history) HasFileContent() bool {
	marked := false
	for _, c := range h {
		if strings.HasPrefix(string(c[:]), markFile) || (!marked && !IsMark(c)) {
			return true
		}
		marked = IsMark(c)
	}
	return false
}

// Since returns the part of the history that is newer than the older contents. The first release recorded them without their marks.
func (h history) Since(older []Content) history {
	marked := slices.ContainsFunc(older, IsMark)
	for _, c := range older {
		rest := h
		for !marked && len(rest) > 0 && IsMark(rest[0]) && !IsMark(c) {
			rest = rest[1:]
		}
		if len(rest) > 0 && rest[0] == c {
			h = rest[1:]
		}
	}
	return h
}

// MayBeLate reports whether a file's object may be a content that the history has dropped, and would undo a manual change. older are the
// contents before this host's last file with the object; while the history has one of them, it has all contents since that file. A change
// from a file needs no such check: the hosts with that file report it as outdated.
func MayBeLate(current cluster.Object, object manifest.Object, older []Content) bool {
	if !current.HistoryFull() || strings.HasPrefix(current.Author, FileAuthor) {
		return false
	}
	h := HistoryOf(current)
	return !h.Has(object) && !slices.ContainsFunc(older, func(c Content) bool { return slices.Contains(h, c) })
}

// FileAuthor is the prefix of an author that is a manifest file.
const FileAuthor = filemerge.AuthorPrefix
