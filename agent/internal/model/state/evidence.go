package state

import (
	"strings"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/internal/protocol/containertext"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/sys/scrub"
)

// Evidence is what a host keeps of the last failed pod of a DaemonSet.
type Evidence struct {
	Revision int64 // its number
	Cause    failure.Cause
	Log      string // the last lines
}

// Output returns the log, and then the output of the probe or hook that has failed. The stored cause lacks that output.
func (e Evidence) Output() string {
	if !containertext.IsIn(e.Cause.Message) {
		return e.Log
	}
	log := e.Log
	if log != "" && !strings.HasSuffix(log, "\n") {
		log += "\n"
	}
	return log + "[picketd] " + e.Cause.Printable().Message + "\n"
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
	return s.erase(prefixEvidence + key)
}

// erase deletes a value that has lines of a container's log, and has the freed pages overwritten.
func (s *State) erase(key string) error {
	return s.DB.Update(func(tx *bbolt.Tx) error {
		if err := tx.Bucket(bucketSequences).Delete([]byte(key)); err != nil {
			return err
		}
		return scrub.Request(tx)
	})
}
