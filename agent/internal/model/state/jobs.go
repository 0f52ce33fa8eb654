package state

import (
	"encoding/json"
	"time"

	"go.etcd.io/bbolt"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/plan/job"
)

// bucketJobs maps the name of a Job's entry to this host's job.Record (JSON). It is created with its first record.
var bucketJobs = []byte("jobs")

// JobRecords returns all saved records of Jobs. An unreadable record is nil.
func (s *State) JobRecords() (map[string]*job.Record, error) {
	records := map[string]*job.Record{}
	return records, s.DB.View(func(tx *bbolt.Tx) error {
		b := tx.Bucket(bucketJobs)
		if b == nil {
			return nil
		}
		return b.ForEach(func(key, value []byte) error {
			r := &job.Record{}
			if json.Unmarshal(value, r) != nil || r.UID == "" {
				r = nil
			}
			records[string(key)] = r
			return nil
		})
	})
}

// SaveJobRecord saves the record of a Job; nil deletes it.
func (s *State) SaveJobRecord(key string, r *job.Record) error {
	value, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return s.DB.Update(func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucketIfNotExists(bucketJobs)
		switch {
		case err != nil:
			return err
		case r == nil:
			return b.Delete([]byte(key))
		}
		return b.Put([]byte(key), value)
	})
}

const keyFirstSync = "firstSync"

// FirstSync describes the first comparison of this state file with the objects of another host.
type FirstSync struct {
	// Jobs are the Jobs that it brought. The host may have run them with an earlier state file.
	Jobs []types.UID `json:"jobs,omitempty"`
}

// FirstSync returns the value of SetFirstSync; nil if there is none, or if it is unreadable.
func (s *State) FirstSync() *FirstSync {
	f := &FirstSync{}
	if found, err := s.getJSON(bucketSequences, keyFirstSync, f); !found || err != nil {
		return nil
	}
	return f
}

// SetFirstSync saves that the first comparison is complete.
func (s *State) SetFirstSync(f *FirstSync) error { return s.putJSON(bucketSequences, keyFirstSync, f) }

const keyExistedAt = "existedAt"

// IsNewerThan reports whether this state may have been created after t.
func (s *State) IsNewerThan(t time.Time) bool {
	return s.Created.After(t) && (s.existedAt.IsZero() || s.existedAt.After(t))
}

// CorrectCreation notes for IsNewerThan that this state exists now, if the clock was ahead at its creation. Created does not change.
func (s *State) CorrectCreation(now time.Time) error {
	if !s.IsNewerThan(now) {
		return nil
	}
	s.existedAt = now.Truncate(time.Second)
	return s.putJSON(bucketSequences, keyExistedAt, s.existedAt)
}

const keyRebootRequest = "rebootRequest"

// RebootRequest is the last reboot that was passed to systemd, and not rejected.
type RebootRequest struct {
	Job    types.UID `json:"job,omitempty"`
	BootID string    `json:"bootID,omitempty"` // of the boot that it ends
}

// RebootRequest returns the value of SetRebootRequest; zero if there is none.
func (s *State) RebootRequest() (r RebootRequest) {
	_, _ = s.getJSON(bucketSequences, keyRebootRequest, &r)
	return r
}

// SetRebootRequest saves a request for a reboot.
func (s *State) SetRebootRequest(r RebootRequest) error {
	return s.putJSON(bucketSequences, keyRebootRequest, r)
}
