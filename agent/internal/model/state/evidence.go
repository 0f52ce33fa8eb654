package state

import (
	"go.etcd.io/bbolt"

	"github.com/picketd/picket/internal/protocol/failure"
)

// Evidence is what a host keeps of the last failed pod of a DaemonSet.
type Evidence struct {
	Revision int64 // its number
	Cause    failure.Cause
	Log      string // the last lines
}

const prefixEvidence = "evidence/"

// SaveEvidence replaces the evidence of a DaemonSet.
func (s *State) SaveEvidence(key string, e Evidence) error {
	return s.putJSON(bucketSequences, prefixEvidence+key, e)
}

// LoadEvidence returns the evidence of a DaemonSet; zero if there is none.
func (s *State) LoadEvidence(key string) (e Evidence, err error) {
	_, err = s.getJSON(bucketSequences, prefixEvidence+key, &e)
	return e, err
}

// DeleteEvidence deletes the evidence of a DaemonSet. It writes only if there is any.
func (s *State) DeleteEvidence(key string) error {
	if found, _ := s.getJSON(bucketSequences, prefixEvidence+key, &Evidence{}); !found {
		return nil
	}
	return s.DB.Update(func(tx *bbolt.Tx) error { return tx.Bucket(bucketSequences).Delete([]byte(prefixEvidence + key)) })
}
