package cluster

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/picketd/picket/cluster/internal/merkle"
	"github.com/picketd/picket/cluster/internal/wire"
)

// replica is a replicated set: the objects, or the statuses.
type replica interface {
	// withTree calls f with the set's hash tree, locked. The tree holds the elements that other hosts accept.
	withTree(f func(*merkle.Tree))
	// records returns elements encoded for a host. It omits elements that other hosts do not accept.
	records(keys []string, to Signer) iter.Seq2[string, []byte]
	// merge merges other hosts' records. After the allowed number of wrong signatures it refuses the rest unchecked.
	merge(from string, records []wire.Record, allowed int) mergeResult
}

// replicas are the replicated sets, by their number in messages.
type replicas [setCount]replica

// encodeRecords returns elements of several sets as they are sent to a host.
func (sets *replicas) encodeRecords(elements []element, to Signer) iter.Seq2[element, []byte] {
	return func(yield func(element, []byte) bool) {
		for set := range sets {
			var keys []string
			for _, e := range elements {
				if e.set == set {
					keys = append(keys, e.key)
				}
			}
			for key, data := range sets[set].records(keys, to) {
				if !yield(element{set, key}, data) {
					return
				}
			}
		}
	}
}

type mergeResult struct {
	changed []string // keys of the new elements
	refused int      // number of rejected elements
	forged  int      // how many of them had a wrong signature
	early   int      // how many of them may only have arrived before a change of the roster, here or on the sender
	lacking []Object // private objects that came without the content, which this host needs
	reasons error    // errors of the first maxReasons rejected elements
	err     error    // the disk failed, and nothing was merged
	// notStored has the cause, by objectIndex.versionKey, for objects that would have changed something and were not stored.
	notStored map[string]string
	stranger  string // a host whose statuses were refused because the roster has no notice of it
}

func (m *mergeResult) addNotStored(key, cause string) {
	if m.notStored == nil {
		m.notStored = map[string]string{}
	}
	m.notStored[key] = cause
}

func (m *mergeResult) addRefusal(err error) {
	m.refused++
	if m.refused <= maxReasons {
		m.reasons = errors.Join(m.reasons, err)
	}
}

const (
	// maxReasons bounds the errors that are kept of one message.
	maxReasons = 3
	// maxSets is the number of replicated sets that a later release may have.
	maxSets = 16
)

// checkName refuses names that would be a problem where they are printed.
func checkName(name string) error {
	switch {
	case len(name) > wire.MaxKey:
		return fmt.Errorf("the name is %d bytes long; the maximum is %d", len(name), wire.MaxKey)
	case !utf8.ValidString(name), strings.ContainsFunc(name, unicode.IsControl):
		return errors.New("the name has control characters or is not UTF-8")
	}
	return nil
}

type objectReplica struct{ store *Store }

func (o objectReplica) withTree(f func(*merkle.Tree)) {
	o.store.mu.Lock()
	defer o.store.mu.Unlock()
	f(o.store.tree)
}

// digestOfObject covers the object's metadata too, so that hosts converge on all fields.
func digestOfObject(o Object) merkle.Digest {
	h := sha256.New()
	h.Write(wire.AppendBytes(nil, o.Key))
	h.Write(encode(o.withoutContent()))
	return merkle.Digest(h.Sum(nil)[:len(merkle.Digest{})])
}

func itemOf(o Object) merkle.Item {
	return merkle.Item{Key: o.Key, Sequence: o.Version.Generation, Digest: digestOfObject(o)}
}

func (o objectReplica) records(keys []string, to Signer) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for _, key := range keys {
			object, ok := o.store.getReplicated(key)
			complete := object.private && !object.Withheld
			if !ok && !(complete && to.Door) { // a door may need the content of an orphan to re-sign it
				continue
			}
			if complete && !o.store.privacy.maySendContent(to, key) {
				object = object.withoutContent()
			}
			if !yield(key, encode(object)) {
				return
			}
		}
	}
}

// merge verifies signatures only for objects that would change something.
func (o objectReplica) merge(from string, records []wire.Record, allowed int) (m mergeResult) {
	var objects []Object
	for _, r := range records {
		object, err := decode(r.Key, r.Data)
		if err == nil {
			err = checkName(r.Key)
		}
		if err == nil && o.store.isRelevant(object) {
			err = o.mergeOne(object, &objects, &m, allowed)
		}
		if err != nil {
			m.addRefusal(fmt.Errorf("object %.200q from %s: %w", r.Key, from, err))
		}
		if errors.Is(err, errTooManyForged) || errors.As(err, &outdatedSignerError{}) {
			m.early++
		}
		if err != nil && !errors.Is(err, errTooManyForged) {
			m.addNotStored(o.store.versionKey(r.Key), causeOf(err)+"; check ca.crt, the clock and the release of picketd on this host")
		}
	}
	stored, reasons, err := o.store.MergeAll(objects)
	for _, object := range stored {
		m.changed = append(m.changed, object.Key)
	}
	for _, reason := range reasons {
		m.addRefusal(fmt.Errorf("from %s: %w", from, reason))
	}
	m.err = err
	if err != nil || len(reasons) > 0 {
		for _, object := range objects {
			if current, ok := o.store.Get(object.Key); !ok || winsOver(object, current) {
				m.addNotStored(o.store.versionKey(object.Key), causeOf(errors.Join(err, errors.Join(reasons...))))
			}
		}
	}
	return m
}

// mergeOne verifies an object and adds it to the objects to store, to the objects whose content must be fetched, or to both.
func (o objectReplica) mergeOne(object Object, objects *[]Object, m *mergeResult, allowed int) error {
	switch {
	case m.forged >= allowed:
		return errTooManyForged
	case !object.private && o.store.privacy.isPrivate(object.Key):
		return errNotPrivate
	}
	if !o.store.completesStored(object) {
		if err := o.store.seal.verifyObject(object); err != nil {
			m.forged++
			return err
		}
	}
	lacks, waits := o.store.awaitContent(object)
	if lacks {
		m.lacking = append(m.lacking, object)
	}
	if waits {
		m.addNotStored(o.store.versionKey(object.Key), "no host has sent its content; check that a door is reachable and has the object, "+
			"or, if it now belongs to an override for other hosts, delete the pod that still uses it")
	} else {
		*objects = append(*objects, object)
	}
	return nil
}

// completesStored reports whether o is the stored object plus its content. The stored signature was verified on receipt and covers the
// content, so o is valid even if its signer has since got a newer certificate.
func (x *objectIndex) completesStored(o Object) bool {
	current, ok := x.Get(o.Key)
	return ok && addsContentTo(o, current) && bytes.Equal(encode(o.withoutContent()), encode(current))
}

var errTooManyForged = errors.New("not verified, because the sender sent too many invalid signatures")

// isRelevant reports whether a received object would change something: it wins, adds a content, or is a lost write.
func (s *Store) isRelevant(o Object) bool {
	if s.isObsolete(o) || s.deletions.covers(o) {
		return false
	}
	current, ok := s.getStored(o.Key)
	return !ok || winsOver(o, current) || addsContentTo(o, current) || isConcurrent(current, o) || s.succeedsEarlierHost(o, current)
}

type statusReplica struct{ statuses *Statuses }

func (s statusReplica) withTree(f func(*merkle.Tree)) {
	s.statuses.mu.Lock()
	defer s.statuses.mu.Unlock()
	f(s.statuses.tree)
}

func (s statusReplica) records(keys []string, _ Signer) iter.Seq2[string, []byte] {
	return s.statuses.encodeRecords(keys)
}

func (s statusReplica) merge(from string, records []wire.Record, allowed int) (m mergeResult) {
	var statuses []Status
	for _, r := range records {
		st, err := decodeStatus(r.Data)
		if err == nil && st.id().key() != r.Key {
			err = errors.New("the status does not match the key of its record")
		}
		if err != nil {
			m.addRefusal(fmt.Errorf("a status from %s: %w", from, err))
			continue
		}
		statuses = append(statuses, st)
	}
	changed, refused, err := s.statuses.mergeLimited(statuses, allowed)
	for _, st := range changed {
		m.changed = append(m.changed, st.id().key())
	}
	m.refused += int(refused.Malformed + refused.Unsigned)
	m.forged, m.stranger, m.err = refused.forged, refused.stranger, err
	return m
}

// digest returns the root digests of all sets.
func (sets *replicas) digest() (d [rootsLength]byte) {
	for i, set := range sets {
		set.withTree(func(s *merkle.Tree) {
			sum := s.RootDigest()
			copy(d[i*merkle.DigestLength:], sum[:])
		})
	}
	return d
}
