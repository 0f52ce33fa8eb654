package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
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

// stateFile is the Store's part of the bbolt file.
type stateFile struct {
	db        *bbolt.DB
	path      string // db forgets its path when it is closed
	keys      contentKeys
	censusErr error // result of the census check at start
	// unreadableMax is at least the generation of every object whose record and key are unreadable; 0 when there is none.
	unreadableMax uint64

	writing     sync.Mutex  // held during a whole write, and guards the fields below; taken before objectIndex.mu
	census      *censusTree // of the records on disk
	censusStale bool        // a write has failed, so census may be wrong
}

// objectIndex holds the current version of every object in memory.
type objectIndex struct {
	auth Authenticator // interns the credentials; may be nil

	mu                 sync.RWMutex // guards the fields below
	objects            map[string]Object
	byOrigin           map[string][]string // keys of each origin's objects
	tree               *merkle.Tree
	notReplicated      map[string]bool   // keys of the objects that are not in the tree
	unsaved            map[string]bool   // keys of the objects that are only in memory, see ApplyUnsaved; changed with writing held too
	awaitedGenerations map[string]uint64 // generations of private objects that wait for their content; the next write is above them
	damaged            map[string]damagedRecord
}

// damagedRecord describes a record that cannot be read. The record stays on disk until its key is written again.
type damagedRecord struct {
	err  error
	head *recordHead // nil when the head is damaged too
}

// OpenStore reads all objects into memory. It succeeds also when some records are damaged: see Damaged. origin is this node's name.
func OpenStore(db *bbolt.DB, origin string, now func() time.Time) (*Store, error) {
	s := &Store{stateFile: stateFile{db: db, path: db.Path()}, origin: origin, now: now, chains: ownChains{}, updates: newUpdateQueue(), objectIndex: objectIndex{
		objects: map[string]Object{}, byOrigin: map[string][]string{}, tree: merkle.New(), notReplicated: map[string]bool{},
		unsaved: map[string]bool{}, awaitedGenerations: map[string]uint64{}, damaged: map[string]damagedRecord{},
	}}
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
		if s.census, err = censusOf(objects); err != nil {
			return err
		}
		found, kept := s.census.totalCensus(), counted.Get(keyCensus)
		s.unreadableMax, s.censusErr = found.unreadableMax(kept), found.checkAgainst(kept)
		return objects.ForEach(s.loadRecord)
	})
	if err != nil {
		return nil, fmt.Errorf("cannot read the objects in %s: %w", db.Path(), err)
	}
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

// setObject makes an object visible to readers. The caller holds mu.
func (x *objectIndex) setObject(o Object) {
	o.Credential = shareCredential(x.auth, o.Credential)
	if old, exists := x.objects[o.Key]; !exists || old.Origin != o.Origin {
		x.removeFromOrigin(old)
		x.byOrigin[o.Origin] = append(x.byOrigin[o.Origin], o.Key)
	}
	x.objects[o.Key] = o
}

// removeFromOrigin removes an object from byOrigin. The caller holds mu.
func (x *objectIndex) removeFromOrigin(o Object) {
	keys := x.byOrigin[o.Origin]
	if at := slices.Index(keys, o.Key); at >= 0 {
		x.byOrigin[o.Origin] = slices.Delete(keys, at, at+1)
	}
}

// Get returns an object, or a tombstone (Deleted). It returns false for an object whose record is damaged.
func (x *objectIndex) Get(key string) (Object, bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	o, ok := x.objects[key]
	return o, ok
}

// All returns every object sorted by key, tombstones included.
func (x *objectIndex) All() []Object {
	x.mu.RLock()
	defer x.mu.RUnlock()
	all := make([]Object, 0, len(x.objects))
	for _, key := range slices.Sorted(maps.Keys(x.objects)) {
		all = append(all, x.objects[key])
	}
	return all
}

// Damaged lists the damaged records that have not been written again, and what the census found missing at start.
func (s *Store) Damaged() []error {
	var errs []error
	if s.censusErr != nil { // set when the store is opened
		errs = append(errs, fmt.Errorf("%s: %w", s.path, s.censusErr))
	}
	return append(errs, s.DamagedRecords()...)
}

// DamagedRecords lists the damaged records that have not been written again.
func (x *objectIndex) DamagedRecords() (errs []error) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	for _, key := range slices.Sorted(maps.Keys(x.damaged)) {
		errs = append(errs, x.damaged[key].err)
	}
	return errs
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

// checkNotNewerFormat refuses to overwrite an object that has fields of a later release: they would be lost.
func (x *objectIndex) checkNotNewerFormat(key string) error {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if newer := (*newerError)(nil); x.objects[key].extension == nil && !errors.As(x.damaged[key].err, &newer) {
		return nil
	}
	return &NotPermittedError{Reason: key + " was written by a newer picketd, and this one would lose a part of it: write it through a host that runs the newer one"}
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
	return Object{Key: key, Version: Version{Generation: s.unreadableMax}, Deleted: true}
}

// commit is like saveObjects, but applies the objects in memory if the disk fails and all of them are urgent.
func (s *Store) commit(objects []Object, overwrites ...Overwrite) error {
	err := s.saveObjects(objects, overwrites)
	if err == nil || len(objects) == 0 || slices.ContainsFunc(objects, func(o Object) bool { return !s.isUrgent(o) }) {
		return err
	}
	s.applyUnsaved(objects)
	return nil
}

// saveObjects writes objects to disk, then makes them visible. It also saves the versions that they replace, and the losers of overwrites.
func (s *Store) saveObjects(objects []Object, overwrites []Overwrite) error {
	replaced := s.replacedVersions(objects, overwrites)
	if len(objects)+len(replaced) == 0 {
		return nil
	}
	leaves := slices.ContainsFunc(objects, func(o Object) bool { return s.hasPlaintextContent(o.Key) })
	err := s.updateRecords(func(tx *bbolt.Tx, counted *censusTree) (*censusTree, error) {
		if leaves {
			if _, err := tx.CreateBucketIfNotExists(bucketScrub); err != nil {
				return nil, err
			}
		}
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
		if o.Version.Generation >= s.awaitedGenerations[o.Key] {
			delete(s.awaitedGenerations, o.Key)
		}
	}
	s.updateLost(objects, replaced)
	return nil
}

// updateRecords changes records and their census in one transaction. change returns the updated census. The caller holds writing.
func (f *stateFile) updateRecords(change func(*bbolt.Tx, *censusTree) (*censusTree, error)) error {
	counted := f.census
	err := f.db.Update(func(tx *bbolt.Tx) (err error) {
		if f.censusStale { // if only bbolt's last sync failed, the next transaction sees the failed one's records
			if counted, err = censusOf(tx.Bucket(bucketObjects)); err != nil {
				return err
			}
		}
		if counted, err = change(tx, counted); err != nil {
			return err
		}
		return saveCensus(tx, counted, f.unreadableMax)
	})
	if f.censusStale = err != nil; err != nil {
		return fmt.Errorf("cannot write to %s: %w", f.path, err)
	}
	f.census = counted
	return nil
}

// ForgetWhen selects obsolete objects, which will never be needed again. They need no tombstones: every host deletes them by itself
// and refuses them from hosts that do not know yet that they are obsolete. The function is called from any goroutine and may read
// the store. Call ForgetWhen before the first merge.
func (s *Store) ForgetWhen(void func(Object) bool) { s.obsolete = void }

// Forget deletes the obsolete objects.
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
	if len(keys) == 0 {
		return nil
	}
	err := s.updateRecords(func(tx *bbolt.Tx, counted *censusTree) (*censusTree, error) {
		bucket := tx.Bucket(bucketObjects)
		for _, key := range keys {
			if err := bucket.Delete([]byte(key)); err != nil {
				return nil, fmt.Errorf("object %q: %w", key, err)
			}
			counted = counted.remove(key)
		}
		return counted, nil
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range keys {
		s.removeFromOrigin(s.objects[key])
		delete(s.objects, key)
		s.tree.Remove(key)
		delete(s.notReplicated, key)
	}
	return nil
}

func (s *Store) isObsolete(o Object) bool { return s.obsolete != nil && s.obsolete(o) }
