package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc64"
	"math/rand/v2"
	"slices"
	"sync"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/cluster/internal/boltfile"
	"github.com/picketd/picket/cluster/internal/wire"
)

// A record's checksum cannot show that the record is missing. So the store keeps a census in a bucket of its own: the number of
// records, a sum over their versions, and the highest generation.
var (
	bucketObjects = []byte("objects") // key -> record
	bucketCensus  = []byte("objects-census")
	keyCensus     = []byte("census")
)

const (
	censusFormat = 1
	censusLength = 1 + 3*8
	// unknownGenerations is added to the highest known generation when the stored census is unreadable.
	unknownGenerations = 1 << 20
)

var (
	crc64Table = crc64.MakeTable(crc64.ECMA)

	errMissing = errors.New("objects are missing or outdated")
)

// census counts records in key order.
type census struct {
	count   uint64
	sum     uint64
	highest uint64 // generation
	// unreadable records are not part of the sum: their version, and maybe the key, is unknown.
	unreadable uint64
}

func (c *census) addRecord(key, record []byte) {
	c.count++
	h, err := decodeHead(string(key), record)
	if err != nil {
		c.unreadable++
		return
	}
	c.highest = max(c.highest, h.version.Generation)
	c.sum = crc64.Update(c.sum, crc64Table, key)
	c.sum = crc64.Update(c.sum, crc64Table, record[:headLength])
}

func censusOf(objects *bbolt.Bucket) (t *censusTree, err error) {
	err = objects.ForEach(func(key, record []byte) error {
		t = t.put(newCensusTree(string(key), record))
		return nil
	})
	return t, err
}

// OpenDB opens the state file, or creates it. A damaged file is archived under the name in setAside. The database then holds the state
// before the last transaction if only a meta page is damaged, and is empty otherwise. A file that cannot be read or locked is left
// unchanged. OpenDB does not check single values, but detects missing objects of the Store.
func OpenDB(path string) (db *bbolt.DB, setAside string, err error) {
	var found census
	var stored []byte
	return boltfile.Open(path, func(bucket, key, value []byte) {
		switch {
		case bytes.Equal(bucket, bucketObjects):
			found.addRecord(key, value)
		case bytes.Equal(bucket, bucketCensus):
			stored = slices.Clone(value)
		}
	}, func() error {
		if err := found.checkAgainst(stored); errors.Is(err, errMissing) {
			return err
		}
		return nil
	})
}

// saveCensus stores the census in the transaction that changes the records. floor preserves the highest generation that damaged records
// may have.
func saveCensus(tx *bbolt.Tx, t *censusTree, floor uint64) error {
	c := t.totalCensus().census
	c.highest = max(c.highest, floor)
	return tx.Bucket(bucketCensus).Put(keyCensus, c.encode())
}

func (c *census) encode() []byte {
	b := []byte{censusFormat}
	for _, n := range []uint64{c.count, c.sum, c.highest} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	return binary.BigEndian.AppendUint32(b, wire.Sum(string(keyCensus), b))
}

func decodeCensus(b []byte) (*census, error) {
	if len(b) != censusLength+sumLength || b[0] != censusFormat || wire.Sum(string(keyCensus), b[:censusLength]) != binary.BigEndian.Uint32(b[censusLength:]) {
		return nil, errors.New("the stored object count is damaged, so missing objects cannot be detected")
	}
	return &census{count: binary.BigEndian.Uint64(b[1:]), sum: binary.BigEndian.Uint64(b[9:]), highest: binary.BigEndian.Uint64(b[17:])}, nil
}

// checkAgainst compares the census with the stored census, which is nil if absent. It returns errMissing if records are missing or old.
func (c *census) checkAgainst(kept []byte) error {
	if kept == nil {
		if c.count == 0 {
			return nil
		}
		return fmt.Errorf("%w: found %d objects, but the stored object count is missing", errMissing, c.count)
	}
	want, err := decodeCensus(kept)
	if err != nil {
		return err
	}
	if c.count != want.count {
		return fmt.Errorf("%w: found %d, expected %d", errMissing, c.count, want.count)
	}
	if c.unreadable == 0 && c.sum != want.sum {
		return fmt.Errorf("%w: their versions do not match the stored checksum", errMissing)
	}
	return nil
}

// unreadableMax returns a generation that no unreadable record exceeds.
func (c *census) unreadableMax(kept []byte) uint64 {
	if c.unreadable == 0 {
		return 0
	}
	if want, err := decodeCensus(kept); err == nil {
		return max(c.highest, want.highest)
	}
	return c.highest + unknownGenerations
}

var bucketCounters = []byte("counters") // name -> number 8, checksum 4

// Counter returns numbers that always grow, also over restarts: incarnations and sequences. The file holds an upper limit of the
// returned numbers, which is written once for every margin numbers. A restart continues above it. Any goroutine may call its
// methods.
type Counter struct {
	db     *bbolt.DB
	name   string
	margin uint64

	mu    sync.Mutex
	last  uint64 // last number returned
	limit uint64 // on disk
}

// firstNumbers is the range in which a new counter starts at random, so that it is unlikely to repeat the numbers from before a disk loss.
const firstNumbers = 1 << 20

// OpenCounter reads a counter. A new or damaged one starts at random in the first million: if the disk was lost, other hosts
// remember the old numbers and this host continues above them.
func OpenCounter(db *bbolt.DB, name string, margin uint64) (*Counter, error) {
	c := &Counter{db: db, name: name, margin: max(margin, 1)}
	err := db.Update(func(tx *bbolt.Tx) error {
		bucket, err := tx.CreateBucketIfNotExists(bucketCounters)
		if err != nil {
			return err
		}
		v := bucket.Get([]byte(name))
		if len(v) != 8+sumLength || wire.Sum(name, v[:8]) != binary.BigEndian.Uint32(v[8:]) {
			c.limit = rand.Uint64N(firstNumbers)
			return nil
		}
		c.limit = binary.BigEndian.Uint64(v)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("cannot read the counter %s in %s: %w", name, db.Path(), err)
	}
	c.last = c.limit
	return c, nil
}

// Next returns a number above all numbers that any process has returned before.
func (c *Counter) Next() (uint64, error) { return c.NextAbove(0) }

// NextAbove returns a number that is also above floor.
func (c *Counter) NextAbove(floor uint64) (uint64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := max(c.last, floor) + 1
	if next > c.limit {
		if err := c.saveLimit(next + c.margin - 1); err != nil {
			return 0, fmt.Errorf("cannot write the counter %s to %s: %w", c.name, c.db.Path(), err)
		}
	}
	c.last = next
	return next, nil
}

func (c *Counter) saveLimit(limit uint64) error {
	v := binary.BigEndian.AppendUint64(nil, limit)
	v = binary.BigEndian.AppendUint32(v, wire.Sum(c.name, v))
	err := c.db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(bucketCounters).Put([]byte(c.name), v) })
	if err == nil {
		c.limit = limit
	}
	return err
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

// updateRecords changes records and their census in one transaction. change returns the updated census. The caller holds writing.
// With scrub, the change leaves private content in the file's free pages.
func (f *stateFile) updateRecords(scrub bool, change func(*bbolt.Tx, *censusTree) (*censusTree, error)) error {
	counted := f.census
	err := f.db.Update(func(tx *bbolt.Tx) (err error) {
		if f.censusStale { // if only bbolt's last sync failed, the next transaction sees the failed one's records
			counted, err = censusOf(tx.Bucket(bucketObjects))
			if err != nil {
				return err
			}
		}
		if scrub {
			if _, err := tx.CreateBucketIfNotExists(bucketScrub); err != nil {
				return err
			}
		}
		counted, err = change(tx, counted)
		if err != nil {
			return err
		}
		return saveCensus(tx, counted, f.unreadableMax)
	})
	f.censusStale = err != nil
	if err != nil {
		return fmt.Errorf("cannot write to %s: %w", f.path, err)
	}
	f.census = counted
	return nil
}
