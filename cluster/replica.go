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

// replica is what replication needs of a set: the objects, or the statuses.
type replica interface {
	// withTree calls f with the set's hash tree, locked. The tree holds the elements that other hosts accept.
	withTree(f func(*merkle.Tree))
	// records returns elements as they are sent to a host, without those that other hosts do not accept.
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

// mergeResult says what happened to merged records.
type mergeResult struct {
	changed []string // keys of the new ones
	refused int      // number of those not accepted
	forged  int      // of the refused, those with a wrong signature
	lacking []Object // private objects that came without the content, which this host needs
	reasons error    // of the first refused ones
	err     error    // the disk failed, and nothing was merged
	// notStored has the cause, by Store.versionKey, for objects that would have changed something and were not stored.
	notStored map[string]string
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
		return fmt.Errorf("its name has %d bytes; the maximum is %d", len(name), wire.MaxKey)
	case !utf8.ValidString(name), strings.ContainsFunc(name, unicode.IsControl):
		return errors.New("its name has control characters or is not UTF-8")
	}
	return nil
}

// objectReplica replicates the Store.
type objectReplica struct{ store *Store }

func (o objectReplica) withTree(f func(*merkle.Tree)) {
	o.store.mu.Lock()
	defer o.store.mu.Unlock()
	f(o.store.tree)
}

// digestOfObject covers the object's metadata too: hosts agree on all of it.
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
			if !ok && !(complete && to.Door) { // a door may need the content of an orphan, to sign it anew
				continue
			}
			if complete && !o.store.maySendContent(to, key) {
				object = object.withoutContent()
			}
			if !yield(key, encode(object)) {
				return
			}
		}
	}
}

// merge checks the signatures of those objects only that would change something.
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
	if m.err = err; err != nil || len(reasons) > 0 {
		for _, object := range objects {
			if current, ok := o.store.Get(object.Key); !ok || winsOver(object, current) {
				m.addNotStored(o.store.versionKey(object.Key), causeOf(errors.Join(err, errors.Join(reasons...))))
			}
		}
	}
	return m
}

// mergeOne checks an object and adds it to those that are stored, or to those whose content has to be fetched, or to both.
func (o objectReplica) mergeOne(object Object, objects *[]Object, m *mergeResult, allowed int) error {
	switch {
	case m.forged >= allowed:
		return errTooManyForged
	case !object.private && o.store.isPrivate(object.Key):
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
		m.addNotStored(o.store.versionKey(object.Key), "no host sends its content; check that a door is reachable and has it")
	} else {
		*objects = append(*objects, object)
	}
	return nil
}

// completesStored reports whether an object is the one that is here, together with its content. Its signature was checked when it came, and covers
// the content: it counts also if its signer has a newer certificate since.
func (s *Store) completesStored(o Object) bool {
	current, ok := s.Get(o.Key)
	return ok && addsContentTo(o, current) && bytes.Equal(encode(o.withoutContent()), encode(current))
}

var errTooManyForged = errors.New("not checked, after too many wrong signatures")

// isRelevant reports whether an object would change something here: it wins, or it is a lost write.
func (s *Store) isRelevant(o Object) bool {
	if s.isObsolete(o) {
		return false
	}
	current, ok := s.Get(o.Key)
	return !ok || winsOver(o, current) || addsContentTo(o, current) || isConcurrent(current, o)
}

// statusReplica replicates the Statuses.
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
			err = errors.New("it has another key")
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
	m.forged, m.err = refused.forged, err
	return m
}
