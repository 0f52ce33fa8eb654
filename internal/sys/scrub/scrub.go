// Package scrub marks a bbolt file whose free pages must be overwritten, because bbolt leaves deleted data in them. Package cluster
// overwrites them.
package scrub

import "go.etcd.io/bbolt"

// Bucket exists while free pages may hold data that must not stay on the disk.
var Bucket = []byte("objects-scrub")

// Request marks the file. It also restarts a scrub that has begun, which may have passed the pages that this transaction frees.
func Request(tx *bbolt.Tx) error {
	b, err := tx.CreateBucketIfNotExists(Bucket)
	if err != nil {
		return err
	}
	return b.SetSequence(0)
}
