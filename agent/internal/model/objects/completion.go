package objects

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
)

// Completion names the last revision of a DaemonSet that has run on all hosts. It is an object of its own, because all hosts would have
// to acknowledge another version of the DaemonSet. Its generation is counted like that of Images.
type Completion struct {
	Revision     int64  `json:"revision"`
	RevisionHash string `json:"revisionHash"`
}

const completionKind = "Completion"

// CompletionKey returns the store's key of the Completion of a DaemonSet.
func CompletionKey(ds types.NamespacedName) string { return completionKind + "/" + ds.String() }

// ParseCompletionKey is the inverse of CompletionKey. ok is false for other keys.
func ParseCompletionKey(key string) (ds types.NamespacedName, ok bool) {
	return parseDaemonSetKey(completionKind, key)
}

// ReadCompletion decodes a stored object.
func ReadCompletion(o cluster.Object) (c Completion, err error) {
	if err := json.Unmarshal(o.Body, &c); err != nil {
		return Completion{}, fmt.Errorf("cannot read %s: %w", o.Key, err)
	}
	return c, nil
}

// Write returns the write that replaces the stored version. generation is the DaemonSet's.
func (c Completion) Write(ds types.NamespacedName, generation uint64, stored cluster.Version) (cluster.Write, error) {
	body, err := json.Marshal(c)
	v := cluster.Version{Generation: max(generation<<imagesShift, stored.Generation+1), Hash: sha256.Sum256(body)}
	return cluster.Write{Key: CompletionKey(ds), Body: body, Version: &v, Author: "picketd"}, err
}
