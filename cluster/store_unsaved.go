package cluster

import (
	"errors"
	"maps"
	"slices"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// A change takes effect only after it is saved, with one exception: a change that withdraws access takes effect from memory if the state
// file cannot be written. It is replicated as usual, and saved when the file can be written again. After a restart the host fetches it
// again before it serves a request, see UpToDate.

// saveEvery is the interval between attempts to save such changes.
const saveEvery = 2 * time.Second

// retrySave calls save after saveEvery, and again until it succeeds or the state file is closed.
func retrySave(save func() error) {
	time.AfterFunc(saveEvery, func() {
		if err := save(); err != nil && !errors.Is(err, bolterrors.ErrDatabaseNotOpen) {
			retrySave(save)
		}
	})
}

// ApplyUnsaved selects the objects that take effect even if they cannot be saved. A write or merge of only such objects succeeds then. The
// function must accept an object that has only a key. Call ApplyUnsaved before the first write.
func (s *Store) ApplyUnsaved(urgent func(Object) bool) { s.urgent = urgent }

func (s *Store) isUrgent(o Object) bool { return s.urgent != nil && s.urgent(o) }

// sortUrgentFirst sorts keys, with the keys of urgent objects first, because a fetch stops at the first message that cannot be saved.
func (s *Store) sortUrgentFirst(keys []string) {
	slices.Sort(keys)
	var urgent, others []string
	for _, key := range keys {
		if s.isUrgent(Object{Key: key}) {
			urgent = append(urgent, key)
		} else {
			others = append(others, key)
		}
	}
	copy(keys, append(urgent, others...))
}

// applyUnsaved makes the urgent objects visible after a failed save, and returns them. The caller holds writing.
func (s *Store) applyUnsaved(objects []Object) (applied []Object) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range objects {
		if !s.isUrgent(o) {
			continue
		}
		if len(s.unsaved) == 0 {
			retrySave(s.saveUnsaved)
		}
		s.setObject(o)
		s.setReplicated(o, true)
		s.unsaved[o.Key] = true
		applied = append(applied, o)
	}
	return applied
}

func (s *Store) saveUnsaved() error {
	s.writing.Lock()
	defer s.writing.Unlock()
	var objects []Object
	for _, key := range slices.Sorted(maps.Keys(s.unsaved)) {
		if o, ok := s.getStored(key); ok {
			objects = append(objects, o)
		}
	}
	return s.saveObjects(objects, nil)
}

// withdrawsCertificate reports whether a change of a host's notices refuses certificates: the host is deleted, or has a newer certificate.
func withdrawsCertificate(old, w hostNotices) bool {
	deleted := w[sourceDoors].State == RosterDeleted && w[sourceDoors].id() != old[sourceDoors].id()
	return deleted || w[sourceSelf].Issued > old[sourceSelf].Issued
}

// applyUnsaved applies the changes that withdraw certificates, after a failed save. It reports whether that covers all changes. The caller
// holds writing.
func (r *Roster) applyUnsaved(changes map[string]hostNotices) (all bool) {
	applied := map[string]hostNotices{}
	for node, w := range changes {
		old := r.noticesOf(node)
		if !withdrawsCertificate(old, w) {
			continue
		}
		if len(r.onDisk) == 0 {
			retrySave(r.saveUnsaved)
		}
		if _, unsaved := r.onDisk[node]; !unsaved {
			r.onDisk[node] = old
		}
		applied[node] = w
	}
	if len(applied) > 0 {
		r.applyChanges(applied)
	}
	return len(applied) == len(changes)
}

func (r *Roster) saveUnsaved() error {
	r.writing.Lock()
	defer r.writing.Unlock()
	if len(r.onDisk) == 0 {
		return nil
	}
	return r.save(nil)
}

// writeUnsaved writes the notices that are only in memory. The caller holds writing.
func (r *Roster) writeUnsaved(bucket *bbolt.Bucket) error {
	for node, old := range r.onDisk {
		if err := writeNotices(bucket, node, old, r.noticesOf(node)); err != nil {
			return err
		}
	}
	return nil
}

func (r *Roster) isSaved(node string) bool {
	r.writing.Lock()
	defer r.writing.Unlock()
	_, unsaved := r.onDisk[node]
	return !unsaved
}
