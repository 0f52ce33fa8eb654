package state

import (
	"bytes"
	"encoding/json"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/agent/internal/model/objects"
)

// AppliedWith returns the readable records that have one of the objects with these store keys, by path.
func (s *State) AppliedWith(keys []string) (map[string]AppliedFile, error) {
	var quoted [][]byte
	for _, key := range keys {
		text, _ := json.Marshal(key) // it never fails for a string
		quoted = append(quoted, text)
	}
	found := map[string]AppliedFile{}
	err := s.DB.View(func(tx *bbolt.Tx) error {
		return tx.Bucket(bucketApplied).ForEach(func(path, v []byte) error {
			// The only strings in a record are field names and keys. Decoding every record for every file would take too long.
			if !slices.ContainsFunc(quoted, func(key []byte) bool { return bytes.Contains(v, key) }) {
				return nil
			}
			var file AppliedFile
			if err := json.Unmarshal(v, &file); err == nil {
				found[string(path)] = file
			}
			return nil
		})
	})
	return found, err
}

// Unfiled is what a host remembers of an object that none of its manifest files defines any more.
type Unfiled struct {
	Birth uint64            // of the object when its last file was removed
	Older []objects.Content // as in the record of that file
}

const keyUnfiled = "unfiled"

// Unfiled returns the value of SetUnfiled, and never nil. An unreadable record counts as none, so its objects are new on this host.
func (s *State) Unfiled() (byKey map[string]Unfiled) {
	if _, err := s.getJSON(bucketSequences, keyUnfiled, &byKey); err != nil || byKey == nil {
		return map[string]Unfiled{}
	}
	return byKey
}

// SetUnfiled saves the objects that have left this host's manifest files, by their store keys.
func (s *State) SetUnfiled(byKey map[string]Unfiled) error {
	return s.putJSON(bucketSequences, keyUnfiled, byKey)
}
