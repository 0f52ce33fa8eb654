package cluster

import (
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/picketd/picket/internal/sys/scrub"
)

// bbolt does not overwrite deleted data, so plaintext contents of private objects would stay in the state file after they are withheld or
// encrypted. bucketScrub exists while free pages may hold such plaintext.
var (
	bucketScrub  = scrub.Bucket
	bucketFiller = []byte("objects-filler")
)

// hasPlaintextContent reports whether the stored record of a private object has its content in plaintext.
func (s *Store) hasPlaintextContent(key string) bool {
	previous, ok := s.getStored(key)
	return ok && !previous.Withheld && s.privacy.isPrivate(key) && (!previous.private || len(s.keys) == 0)
}

const (
	fillersPerPage = 8 // values are small, so that single pages are used too
	maxFillers     = 512 * fillersPerPage
	// fewPages is the number of pages that a transaction frees itself. When no more than these are free, they were already overwritten.
	fewPages = 16
	// lastFills is how many transactions must find at most fewPages free before all initially free pages are overwritten.
	lastFills = 3
)

// Scrub overwrites the free pages of the state file, if private contents may be readable in them.
func (f *stateFile) Scrub() (err error) {
	for more := true; more && err == nil; {
		more, err = f.ScrubSome()
	}
	return err
}

// ScrubSome does a small part of the work of Scrub, and reports whether work remains.
func (f *stateFile) ScrubSome() (more bool, err error) {
	err = f.db.Update(func(tx *bbolt.Tx) error {
		mark := tx.Bucket(bucketScrub)
		if mark == nil {
			return nil
		}
		free := tx.DB().Stats().FreePageN
		more = free > fewPages
		if !more {
			last, err := mark.NextSequence()
			more = last < lastFills
			if err != nil || !more {
				return errors.Join(err, deleteBuckets(tx, bucketFiller, bucketScrub))
			}
		}
		return writeFiller(tx, min(free*fillersPerPage, maxFillers))
	})
	if err != nil {
		return false, fmt.Errorf("cannot overwrite deleted contents in %s: %w", f.path, err)
	}
	return more, nil
}

// writeFiller adds values of zeros to a bucket, which frees them when it is deleted.
func writeFiller(tx *bbolt.Tx, count int) error {
	filler, err := tx.CreateBucketIfNotExists(bucketFiller)
	if err != nil {
		return err
	}
	filler.FillPercent = 1
	zeros := make([]byte, tx.DB().Info().PageSize/(fillersPerPage+1))
	for range count {
		i, err := filler.NextSequence()
		if err == nil {
			err = filler.Put(binary.BigEndian.AppendUint64(nil, i), zeros)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func deleteBuckets(tx *bbolt.Tx, names ...[]byte) error {
	for _, name := range names {
		if err := tx.DeleteBucket(name); err != nil && !errors.Is(err, bolterrors.ErrBucketNotFound) {
			return err
		}
	}
	return nil
}
