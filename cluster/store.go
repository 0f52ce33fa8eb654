package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/cluster/internal/merkle"
)

// Write is one change of one object on this host. A deletion has no body and no hash.
type Write struct {
	Key     string
	Body    []byte
	Hash    [32]byte // of the whole content, merged with other authors' fields
	Content [32]byte // of what the author wrote, see Object.Content; zero means Hash
	// Past replaces the hashes of earlier contents, the current one included. With nil the object keeps them.
	Past    [][32]byte
	Deleted bool
	Author  string
	// Time and Birth are set for objects that are restored from a backup. If they are zero, PutAll assigns them.
	Time  time.Time
	Birth uint64
	// Version is set for objects that every host writes identically. If it is nil, the write gets the next generation and Hash.
	Version *Version
	// Seen makes PutAll fail with ErrUnseen if a merge has changed the object and TakeNews has not returned that change yet.
	Seen bool
	// Merges lists lost versions (see LostOf) whose changes this write contains.
	Merges []Object
}

// ErrUnseen means that the author has not seen the version that the write would replace.
var ErrUnseen = errors.New("another host has just changed the object")

// Store keeps all objects in memory and in a bbolt file. The file holds every acknowledged write, also after kill -9 or a power
// cut. ApplyUnsaved selects the exceptions.
//
// Any number of goroutines may read while one writes; writers wait for each other. Callers own the returned Objects, but must not
// change the bytes of Body and Past, which all readers share.
type Store struct {
	stateFile
	objectIndex
	replacedLog

	origin   string
	now      func() time.Time
	seal     *Seal             // nil: objects are not signed and cannot be replicated
	obsolete func(Object) bool // nil: no object is obsolete
	urgent   func(Object) bool // nil: no object takes effect before it is saved
	privacy  Privacy
	chains   ownChains // guarded by writing
	updates  updateQueue
}

// OpenStore reads all objects into memory. It succeeds also when some records are damaged: see Damaged. origin is this node's name.
func OpenStore(db *bbolt.DB, origin string, now func() time.Time) (*Store, error) {
	s := &Store{stateFile: stateFile{db: db, path: db.Path()}, origin: origin, now: now, chains: ownChains{}, objectIndex: objectIndex{
		objects: map[string]Object{}, byOrigin: map[string][]string{}, tree: merkle.New(), notReplicated: map[string]bool{},
		unsaved: map[string]bool{}, awaitedVersions: map[string]Version{}, damaged: map[string]damagedRecord{},
	}}
	s.updates.keys, s.updates.signal = map[string]bool{}, make(chan struct{}, 1)
	s.replacedLog = replacedLog{file: &s.stateFile, index: &s.objectIndex, privacy: &s.privacy, now: now, lost: map[string][]Version{}}
	err := db.Update(func(tx *bbolt.Tx) error {
		objects, err := tx.CreateBucketIfNotExists(bucketObjects)
		if err != nil {
			return err
		}
		if _, err := tx.CreateBucketIfNotExists(bucketReplaced); err != nil {
			return err
		}
		counted, err := tx.CreateBucketIfNotExists(bucketCensus)
		if err != nil {
			return err
		}
		s.census, err = censusOf(objects)
		if err != nil {
			return err
		}
		found, kept := s.census.totalCensus(), counted.Get(keyCensus)
		s.unreadableMax, s.censusErr = found.unreadableMax(kept), found.checkAgainst(kept)
		return objects.ForEach(s.loadRecord)
	})
	if err != nil {
		return nil, fmt.Errorf("cannot read the objects in %s: %w", db.Path(), err)
	}
	s.deletions.store = s
	s.deletions.load()
	return s, nil
}

func (s *Store) loadRecord(k, v []byte) error {
	key := string(k)
	o, err := decode(key, v)
	if locked := (*lockedError)(nil); err == nil || errors.As(err, &locked) { // until Decrypt
		s.setObject(o)
		s.setReplicated(o, true)
		return nil
	}
	d := damagedRecord{err: fmt.Errorf("object %q in %s: %w", key, s.path, err)}
	if h, err := decodeHead(key, v); err == nil {
		d.head = &h
	}
	s.damaged[key] = d
	return nil
}

// Damaged lists the damaged records that have not been written again, and what the census found missing at start.
func (s *Store) Damaged() (errs []error) {
	if s.censusErr != nil {
		errs = append(errs, fmt.Errorf("%s: %w", s.path, s.censusErr))
	}
	return append(errs, s.DamagedRecords()...)
}

// PutAll saves all writes or none, and returns the stored objects in the same order. Every write gets a new generation, even if it
// changes nothing. Invalid writes fail with a TooLargeError or a NotPermittedError.
//
// After an error readers see no change. If the disk failed, the next start shows whether it kept the writes, as after a crash.
func (s *Store) PutAll(writes []Write) ([]Object, error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	stored := make([]Object, 0, len(writes))
	written := map[string]Object{} // a key may occur more than once
	for _, w := range writes {
		if w.Key == "" {
			return nil, errors.New("cannot store an object without a key")
		}
		if err := s.checkNotNewerFormat(w.Key); err != nil {
			return nil, err
		}
		if w.Seen && s.updates.has(w.Key) {
			return nil, fmt.Errorf("cannot write object %q: %w", w.Key, ErrUnseen)
		}
		previous, again := written[w.Key]
		if !again {
			previous = s.highestVersion(w.Key)
		}
		o := nextVersion(previous, w)
		o.Version.Generation = max(o.Version.Generation, s.awaitedGeneration(w.Key)+1)
		if w.Version != nil {
			o.Version = *w.Version
			o.Birth = min(cmp.Or(w.Birth, o.Birth), o.Version.Generation) // it is higher when the old record is damaged
		}
		if s.isTraced(w.Key) {
			s.chains.addAncestry(&o, append(slices.Clip(w.Merges), previous)...)
		}
		if s.privacy.isPrivate(o.Key) {
			o.makePrivate()
		}
		o.Origin, o.Time = s.origin, recordTime(cmp.Or(w.Time, s.now()))
		if len(o.Body) > MaxBody {
			return nil, &TooLargeError{Key: o.Key, Size: len(o.Body)}
		}
		if err := s.seal.sign(&o); err != nil {
			return nil, err
		}
		written[w.Key] = o
		stored = append(stored, o)
	}
	if err := s.commit(stored); err != nil {
		return nil, err
	}
	return stored, nil
}

// Birth returns the Birth that the object would get if it were written now.
func (s *Store) Birth(key string) uint64 {
	return nextVersion(s.highestVersion(key), Write{Key: key}).Birth
}

// recordTime rounds a time to what records store.
func recordTime(t time.Time) time.Time { return t.UTC().Truncate(time.Millisecond) }

// highestVersion returns the highest known version of a key. Of a damaged record only the head is known.
func (s *Store) highestVersion(key string) Object {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if o, ok := s.objects[key]; ok {
		return o
	}
	if d, ok := s.damaged[key]; ok && d.head != nil {
		return Object{Key: key, Version: d.head.version, Birth: d.head.birth, Deleted: d.head.deleted, Content: d.head.version.Hash}
	}
	if e := s.deletions.entryOf(key); e.generation > s.unreadableMax {
		return e.tombstone(key)
	}
	return Object{Key: key, Version: Version{Generation: s.unreadableMax}, Deleted: true}
}

// commit is like saveObjects, but applies the objects in memory if the disk fails and all of them are urgent.
func (s *Store) commit(objects []Object, overwrites ...Overwrite) error {
	err := s.saveObjects(objects, overwrites)
	if err == nil && slices.ContainsFunc(objects, func(o Object) bool { return IsDeletionList(o.Key) }) {
		s.deletions.load()
		_ = s.deletions.sweep() // Forget retries, and returns the error
	}
	if err == nil || len(objects) == 0 || slices.ContainsFunc(objects, func(o Object) bool { return !s.isUrgent(o) }) {
		return err
	}
	s.applyUnsaved(objects)
	return nil
}

// saveObjects writes objects to disk, then makes them visible. It also saves the versions that they replace, and the losers of overwrites.
func (s *Store) saveObjects(objects []Object, overwrites []Overwrite) error {
	replaced := s.replacedVersions(objects, slices.Concat(overwrites, s.deletions.lostDeletions(objects)))
	if len(objects)+len(replaced) == 0 {
		return nil
	}
	leaves := slices.ContainsFunc(objects, func(o Object) bool { return s.hasPlaintextContent(o.Key) })
	err := s.updateRecords(leaves, func(tx *bbolt.Tx, counted *censusTree) (*censusTree, error) {
		bucket := tx.Bucket(bucketObjects)
		for _, o := range objects {
			record := o.encodeWith(s.keys)
			if err := bucket.Put([]byte(o.Key), record); err != nil {
				return nil, fmt.Errorf("object %q: %w", o.Key, err)
			}
			counted = counted.put(newCensusTree(o.Key, record))
		}
		return counted, s.saveReplaced(tx, objects, replaced)
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range objects {
		s.setObject(o)
		s.setReplicated(o, true)
		delete(s.damaged, o.Key)
		delete(s.unsaved, o.Key)
		if o.Version.Generation >= s.awaitedVersions[o.Key].Generation {
			delete(s.awaitedVersions, o.Key)
		}
	}
	s.updateLost(objects, replaced)
	return nil
}

// ForgetWhen selects obsolete objects, which will never be needed again. They need no tombstones: every host deletes them by itself
// and refuses them from hosts that do not know yet that they are obsolete. The function is called from any goroutine and may read
// the store. Call ForgetWhen before the first merge.
func (s *Store) ForgetWhen(void func(Object) bool) { s.obsolete = void }

// Forget deletes the obsolete objects, and their replaced versions.
func (s *Store) Forget() error {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.RLock()
	keys := slices.Collect(maps.Keys(s.objects))
	s.mu.RUnlock()
	keys = slices.DeleteFunc(keys, func(key string) bool { // without mu: the function may read the store
		o, _ := s.Get(key)
		return !s.isObsolete(o)
	})
	if err := s.removeObjects(keys, nil, nil); err != nil {
		return err
	}
	return s.deletions.refresh()
}

// removeObjects deletes objects and saves lost versions, in one transaction. It also deletes the replaced versions of the objects, except
// for the keys in keepReplaced. The caller holds writing.
func (s *Store) removeObjects(keys []string, lost []replacement, keepReplaced map[string]bool) error {
	if len(keys)+len(lost) == 0 {
		return nil
	}
	leaves := slices.ContainsFunc(keys, s.hasPlaintextContent)
	err := s.updateRecords(leaves, func(tx *bbolt.Tx, counted *censusTree) (*censusTree, error) {
		for _, key := range keys {
			err := tx.Bucket(bucketObjects).Delete([]byte(key))
			if err == nil && !keepReplaced[key] {
				err = deleteReplacedOf(tx.Bucket(bucketReplaced), key)
			}
			if err != nil {
				return nil, fmt.Errorf("object %q: %w", key, err)
			}
			counted = counted.remove(key)
		}
		return counted, s.saveReplaced(tx, nil, lost)
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range keys {
		s.removeObject(key)
		delete(s.chains, key)
		if !keepReplaced[key] {
			delete(s.lost, key)
		}
	}
	s.updateLost(nil, lost)
	return nil
}

func (s *Store) isObsolete(o Object) bool { return s.obsolete != nil && s.obsolete(o) }
