package objects

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/failure"
)

// Failures has the last failure of each revision of a DaemonSet, oldest first. It is an object of its own, because doors may see different
// causes, and their concurrent rollbacks must be equal. Its generation is counted like that of Images.
type Failures []failure.Failure

const (
	failuresKind = "Failures"
	// maxFailures is Kubernetes' default revisionHistoryLimit.
	maxFailures = 10
)

type failuresBody struct {
	Failures Failures `json:"failures"`
}

// FailuresKey returns the store's key of the failures of a DaemonSet.
func FailuresKey(ds types.NamespacedName) string { return failuresKind + "/" + ds.String() }

// ParseFailuresKey is the inverse of FailuresKey. ok is false for other keys.
func ParseFailuresKey(key string) (ds types.NamespacedName, ok bool) {
	return parseDaemonSetKey(failuresKind, key)
}

// ReadFailures decodes a stored object, without the output of containers.
func ReadFailures(o cluster.Object) (Failures, error) {
	var b failuresBody
	if err := json.Unmarshal(o.Body, &b); err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", o.Key, err)
	}
	omitContainerText(&b)
	return b.Failures, nil
}

// Of returns the failure of the revision with a hash.
func (list Failures) Of(hash string) (failure.Failure, bool) {
	for _, f := range list {
		if f.RevisionHash == hash {
			return f, true
		}
	}
	return failure.Failure{}, false
}

// Without returns the list without the failure of the revision with a hash.
func (list Failures) Without(hash string) Failures {
	return slices.DeleteFunc(slices.Clone(list), func(f failure.Failure) bool { return f.RevisionHash == hash })
}

// With returns the list with a new failure.
func (list Failures) With(f failure.Failure) Failures {
	all := append(list.Without(f.RevisionHash), f)
	return all[max(0, len(all)-maxFailures):]
}

// Write returns the write that replaces the stored version. generation is the DaemonSet's. It omits the output of containers, which a
// cause may have if an earlier release has recorded it.
func (list Failures) Write(ds types.NamespacedName, generation uint64, stored cluster.Version) (cluster.Write, error) {
	b := failuresBody{slices.Clone(list)}
	omitContainerText(&b)
	body, err := json.Marshal(b)
	v := cluster.Version{Generation: max(generation<<imagesShift, stored.Generation+1), Hash: sha256.Sum256(body)}
	return cluster.Write{Key: FailuresKey(ds), Body: body, Version: &v, Author: "picketd"}, err
}
