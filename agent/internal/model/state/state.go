// Package state stores the host's state that must survive a restart, except the fleet's objects and the pod records.
package state

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"go.etcd.io/bbolt"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/prune"
)

// State is the agent's own durable state, in the same bbolt file as the replicated store. It holds monotonic sequences, records of the
// applied manifest files, and the planner's memory.
type State struct {
	DB *bbolt.DB

	Versions sequence // resourceVersions; their id (cache.CountBits) is this store's
	Pods     sequence // makes pod uids and names unique on this host

	Created time.Time // when this state was created: the Node's creation time
	// existedAt is a time before Created at which this state existed, because the clock was set back; zero if there is none.
	existedAt time.Time
}

var (
	bucketSequences = []byte("sequences")
	bucketApplied   = []byte("applied") // manifest path -> AppliedFile (JSON)
	bucketMemory    = []byte("memory")  // namespace/name -> planner memory (JSON)
)

// Open prepares the buckets and the sequences. The store's id is chosen at random once, when the file is new. An existing file is
// only read, because an agent must be able to start, and to restart its pods, when the disk is full.
func Open(db *bbolt.DB, now time.Time) (*State, error) {
	s := &State{DB: db}
	if err := s.makeBuckets(); err != nil {
		return nil, fmt.Errorf("cannot prepare the state file %s: %w", db.Path(), err)
	}
	var id [2]byte
	_, _ = rand.Read(id[:]) // it never fails
	// A zero id would make versions look like those of a small Kubernetes cluster.
	first := uint64(max(binary.BigEndian.Uint16(id[:]), 1)) << cache.CountBits
	if err := s.Versions.open(db, "resourceVersion", first, 1<<14); err != nil {
		return nil, err
	}
	// Earlier releases issued larger versions. A store that has used half of its counter also gets a new id.
	if counted := s.Versions.next % (1 << cache.CountBits); s.Versions.next>>cache.CountBits > math.MaxUint16 || counted > 1<<(cache.CountBits-1) {
		s.Versions.next, s.Versions.limit = first, first
	}
	// Pod numbers begin with the seconds since the epoch. So names are not reused after the state file was lost, or after numbers were
	// issued while the disk was full. The random part separates agents that start in the same second on one machine.
	seconds := uint64(now.Unix())<<16 | uint64(binary.BigEndian.Uint16(id[:])>>1)
	if err := s.Pods.open(db, "pod", seconds, 1<<10); err != nil {
		return nil, err
	}
	if s.Pods.next < seconds {
		s.Pods.next, s.Pods.limit = seconds, seconds
	}
	_, _ = s.getJSON(bucketSequences, keyExistedAt, &s.existedAt) // without it, CorrectCreation sets it again
	return s, s.readCreated(now)
}

func (s *State) makeBuckets() error {
	names := [][]byte{bucketSequences, bucketApplied, bucketMemory}
	missing := false
	err := s.DB.View(func(tx *bbolt.Tx) error {
		for _, name := range names {
			missing = missing || tx.Bucket(name) == nil
		}
		return nil
	})
	if err != nil || !missing {
		return err
	}
	return s.DB.Update(func(tx *bbolt.Tx) error {
		for _, name := range names {
			if _, err := tx.CreateBucketIfNotExists(name); err != nil {
				return err
			}
		}
		return nil
	})
}

// readCreated reads when this state was created. If it is new, readCreated saves the current time.
func (s *State) readCreated(now time.Time) error {
	key := []byte("born")
	err := s.DB.View(func(tx *bbolt.Tx) error {
		if v := tx.Bucket(bucketSequences).Get(key); len(v) == 8 {
			s.Created = time.Unix(int64(binary.BigEndian.Uint64(v)), 0)
		}
		return nil
	})
	if err != nil || !s.Created.IsZero() {
		return err
	}
	s.Created = time.Unix(now.Unix(), 0)
	return s.DB.Update(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketSequences).Put(key, binary.BigEndian.AppendUint64(nil, uint64(s.Created.Unix())))
	})
}

// sequence hands out increasing numbers and survives kill -9: a block is reserved on disk before any of it is used.
type sequence struct {
	mu    sync.Mutex
	db    *bbolt.DB
	name  []byte
	block uint64
	next  uint64
	limit uint64 // reserved on disk
}

func (s *sequence) open(db *bbolt.DB, name string, first, block uint64) error {
	s.db, s.name, s.block = db, []byte(name), block
	err := db.View(func(tx *bbolt.Tx) error {
		if v := tx.Bucket(bucketSequences).Get(s.name); len(v) == 8 {
			first = binary.BigEndian.Uint64(v)
		}
		return nil
	})
	s.next, s.limit = first, first // Next reserves
	return err
}

func (s *sequence) reserve() error {
	limit := s.next + s.block
	err := s.db.Update(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketSequences).Put(s.name, binary.BigEndian.AppendUint64(nil, limit))
	})
	if err != nil {
		return fmt.Errorf("cannot reserve %s numbers in %s: %w", s.name, s.db.Path(), err)
	}
	s.limit = limit
	return nil
}

// Next returns a new number. If no further block can be reserved (disk full), it continues in memory: a repeated resourceVersion after a
// crash does less harm than an agent that stops.
func (s *sequence) Next() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next+1 >= s.limit {
		if err := s.reserve(); err != nil {
			s.limit += s.block
		}
	}
	s.next++
	return s.next
}

// AppliedFile records the manifest file that was last applied from a path on this host. Every release can read every format: later
// formats have more fields, or more content in them.
type AppliedFile struct {
	// Format is 1 if Older's contents may include marks. The first release wrote no marks, and format 0. Releases up to 1.2.0 read it.
	Format int               `json:",omitempty"`
	Hash   [sha256.Size]byte // of its bytes; zero if another file has changed one of its objects since
	Older  Contents
}

const AppliedFormat = 1

// Applied returns the record of a path. An unreadable record counts as none: the file is applied again, as if it were new here.
func (s *State) Applied(path string) (file AppliedFile, known bool) {
	found, err := s.getJSON(bucketApplied, path, &file)
	return file, found && err == nil
}

func (s *State) getJSON(bucket []byte, key string, value any) (found bool, err error) {
	err = s.DB.View(func(tx *bbolt.Tx) error {
		v := tx.Bucket(bucket).Get([]byte(key))
		found = v != nil
		if !found {
			return nil
		}
		return json.Unmarshal(v, value)
	})
	return found, err
}

func (s *State) putJSON(bucket []byte, key string, value any) error {
	v, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return s.DB.Update(func(tx *bbolt.Tx) error { return tx.Bucket(bucket).Put([]byte(key), v) })
}

// SetApplied saves the record of a path.
func (s *State) SetApplied(path string, file AppliedFile) error {
	return s.putJSON(bucketApplied, path, file)
}

// AppliedExcept returns the records of all paths that are not in paths, which must be sorted.
func (s *State) AppliedExcept(paths []string) (gone map[string]AppliedFile, err error) {
	gone = map[string]AppliedFile{}
	err = s.DB.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketApplied).ForEach(func(path, v []byte) error {
			if _, kept := slices.BinarySearch(paths, string(path)); !kept {
				var file AppliedFile
				_ = json.Unmarshal(v, &file) // an unreadable record counts as an empty one
				gone[string(path)] = file
			}
			return nil
		})
	})
	return gone, err
}

// ForgetApplied deletes records. It writes only if there are any.
func (s *State) ForgetApplied(gone map[string]AppliedFile) error {
	if len(gone) == 0 {
		return nil
	}
	return s.DB.Update(func(tx *bbolt.Tx) error {
		for path := range gone {
			if err := tx.Bucket(bucketApplied).Delete([]byte(path)); err != nil {
				return err
			}
		}
		return nil
	})
}

const keyDropped = "dropped"

// Dropped returns the value of SetDropped. An unreadable record counts as none, so its objects are not pruned.
func (s *State) Dropped() (list []prune.Dropped) {
	if _, err := s.getJSON(bucketSequences, keyDropped, &list); err != nil {
		return nil
	}
	return list
}

// SetDropped saves the objects that this host's manifest files have stopped defining.
func (s *State) SetDropped(list []prune.Dropped) error {
	return s.putJSON(bucketSequences, keyDropped, list)
}

const keyReached = "levelReached"

// LevelReached returns the value of SetLevelReached.
func (s *State) LevelReached() (r LevelReached) {
	_, _ = s.getJSON(bucketSequences, keyReached, &r) // zero if there is none
	return r
}

// SetLevelReached saves since when all hosts support a level.
func (s *State) SetLevelReached(r LevelReached) error {
	return s.putJSON(bucketSequences, keyReached, r)
}

// memoryFormat is the format of the planner's memory. The first release wrote no number. From a higher format, the agent uses the
// fields that it understands.
const memoryFormat = 1

type storedMemory struct {
	Format int `json:"format"`
	Memory
}

// SaveMemory saves the planner's memory for a DaemonSet; nil deletes it.
func (s *State) SaveMemory(key string, m *Memory) error {
	if m == nil {
		return s.DB.Update(func(tx *bbolt.Tx) error { return tx.Bucket(bucketMemory).Delete([]byte(key)) })
	}
	return s.putJSON(bucketMemory, key, storedMemory{memoryFormat, *m})
}

// LoadMemory returns the planner's memory for a DaemonSet. With an error, it returns the readable part.
func (s *State) LoadMemory(key string) (m Memory, err error) {
	_, err = s.getJSON(bucketMemory, key, &m)
	return m, err
}

// Memory is the saved state that daemonset.Plan needs at its next call.
type Memory struct {
	Failures  daemonset.Failures
	Evictions map[string]daemonset.Eviction
	Rollout   daemonset.Memory
	Said      daemonset.AckedViews // as last saved; specs.Entry.Acknowledged may be newer
	// Ports are the host ports that this host reserves for the DaemonSet, see localpods.Manager.PortsOf.
	Ports []corev1.ContainerPort `json:",omitempty"`
	// HeldPorts are the host ports that the DaemonSet has had on this host, the latest first. Earlier releases ignore and drop the field.
	HeldPorts []corev1.ContainerPort `json:",omitempty"`
	// Pressure is absent if an earlier release has created the pod. Pressure then does not hold its wave.
	Pressure PressureWatch `json:",omitzero"`
	// Turn is absent until this release has updated the pod.
	Turn TurnTime `json:",omitzero"`
}

// BeginsTurn reports whether the change from m to now begins the host's turn in an update. That must be on disk before it is announced.
// Everything else continues on a full disk, with the unsaved memory: abstaining, ending the turn, stopping pods, and replacing a broken
// pod. A restarted agent assumes that it may have announced something (daemonset.StartupState), and that the host is in its turn until it has
// checked; back-offs and eviction timers may restart.
func (m Memory) BeginsTurn(now Memory) bool { return now.Rollout.Updating && !m.Rollout.Updating }

// LevelReached is a level that all hosts support while the fleet is still below it, and since when, by this host's clock.
type LevelReached struct {
	Level uint
	Since time.Time
}

// Contents maps the store key of each object in a manifest file to the contents that the object had before the file's content, when the
// file was applied here. All contents that the fleet has had since are newer than the file.
type Contents map[string][]objects.Content

// NewerError reports a record that a newer picketd wrote.
type NewerError struct{ What string }

func (e *NewerError) Error() string {
	return e.What + " was written by a newer picketd; this release uses the parts that it supports and stops no pods"
}
