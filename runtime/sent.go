package runtime

import (
	"fmt"

	"github.com/picketd/picket/runtime/internal/egress"
)

// SentCounter counts the TCP and UDP payload that a pod sends, on accepted connections too, but not over a loopback interface.
type SentCounter interface {
	// Bytes returns the total since the counter was created.
	Bytes() (uint64, error)
	Close() error
}

// CountSent begins to count for a running pod with the default cgroup. The caller must close the counter.
func (r *Runtime) CountSent(podUID string) (SentCounter, error) {
	counter, err := egress.Attach(r.cgroups.UnifiedDir(podUID))
	if err != nil {
		return nil, fmt.Errorf("cannot count the sent bytes: %w", err)
	}
	return counter, nil
}
