package state

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/protocol/anomaly"
)

// Comparison is what a host keeps of the last comparison of a DaemonSet's pod.
type Comparison struct {
	// Owner is the DaemonSet, and Pod is the new pod.
	Owner, Pod types.UID
	// Unproven is set until the wave of the new pod has ended. Such a pod is no baseline for its successor.
	Unproven bool `json:",omitempty"`
	// OldRevision is the revision of the baseline. anomaly.Input describes the next four fields.
	OldRevision    string
	Old            anomaly.Activity
	NoBaseline     string `json:",omitempty"`
	Began, Started time.Time
	Result         anomaly.Result
	// Ran has the hashes of earlier revisions that have run on all hosts, oldest first.
	Ran []string `json:",omitempty"`
}

const prefixComparison = "comparison/"

// SaveComparison replaces the comparison of a DaemonSet.
func (s *State) SaveComparison(key string, c Comparison) error {
	return s.putJSON(bucketSequences, prefixComparison+key, c)
}

// LoadComparison returns the comparison of a DaemonSet; zero if there is none.
func (s *State) LoadComparison(key string) (c Comparison, err error) {
	_, err = s.getJSON(bucketSequences, prefixComparison+key, &c)
	return c, err
}

// DeleteComparison deletes the comparison of a DaemonSet.
func (s *State) DeleteComparison(key string) error {
	return s.erase(prefixComparison + key)
}
