package objects

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/picketd/picket/cluster"
	changelog "github.com/picketd/picket/internal/protocol/history"
)

// The key of a history.Record has a serial number, which is one more than the highest number that the door has seen. So no clock decides the
// order of changes, or which are dropped. Concurrent records can have the same number.
const changePrefix = "Change//"

// ParseChangeKey returns the serial number in the key of a record. ok is false for other keys.
func ParseChangeKey(key string) (serial uint64, ok bool) {
	name, ok := strings.CutPrefix(key, changePrefix)
	if !ok {
		return 0, false
	}
	number, _, _ := strings.Cut(name, "-")
	serial, err := strconv.ParseUint(number, 10, 64)
	return serial, err == nil
}

// WriteChange returns the write of a record. Keys sort like their numbers.
func WriteChange(serial uint64, r changelog.Record) (cluster.Write, error) {
	body, err := json.Marshal(r)
	return cluster.Write{Key: fmt.Sprintf("%s%012d-%s", changePrefix, serial, r.ID), Body: body, Hash: sha256.Sum256(body), Author: "picketd"}, err
}

// ReadChange decodes a stored record, without the output of containers.
func ReadChange(o cluster.Object) (changelog.Record, error) {
	var b changeBody
	if err := json.Unmarshal(o.Body, &b); err != nil {
		return changelog.Record{}, fmt.Errorf("cannot read %s: %w", o.Key, err)
	}
	omitContainerText(&b)
	return b.Record, nil
}
