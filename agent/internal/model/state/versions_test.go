package state

import (
	"encoding/binary"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/agent/internal/cache"
)

// resourceVersions grow from start to start, whoever gave out the last ones, and are numbers that JavaScript knows exactly.
func TestVersions(t *testing.T) {
	const exact = 1 << 53
	for name, saved := range map[string]uint64{
		"a new store":          0,
		"of the first release": 54321<<48 + 1<<20,
		"that has counted far": 7<<cache.CountBits + 1<<(cache.CountBits-1) + 1,
	} {
		t.Run(name, func(t *testing.T) {
			db, err := bbolt.Open(filepath.Join(t.TempDir(), "state.db"), 0o600, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer db.Close()
			if saved != 0 {
				err := db.Update(func(tx *bbolt.Tx) error {
					b, err := tx.CreateBucket(bucketSequences)
					if err != nil {
						return err
					}
					return b.Put([]byte("resourceVersion"), binary.BigEndian.AppendUint64(nil, saved))
				})
				if err != nil {
					t.Fatal(err)
				}
			}
			var last uint64
			for range 3 {
				s, err := Open(db, time.Now())
				if err != nil {
					t.Fatal(err)
				}
				for range 3 {
					v := s.Versions.Next()
					if v <= last || v >= exact || v>>cache.CountBits == 0 || last != 0 && v>>cache.CountBits != last>>cache.CountBits {
						t.Errorf("%d follows %d", v, last)
					}
					last = v
				}
			}
			if last>>cache.CountBits == saved>>cache.CountBits {
				t.Errorf("%d has the id of %d", last, saved)
			}
		})
	}
}
