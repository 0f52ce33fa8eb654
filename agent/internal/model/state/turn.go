package state

import (
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
)

// TurnTime measures how long a host needs to replace its pod in an update: from the stop of the old pod until the new pod is available.
type TurnTime struct {
	// Began and Revision describe the present turn. They are zero between turns.
	Began    time.Time `json:",omitzero"`
	Revision string    `json:",omitempty"`
	// Last is the duration of the last turn that has succeeded, and LastRevision is the revision of its new pod.
	Last         time.Duration `json:",omitempty"`
	LastRevision string        `json:",omitempty"`
}

// After returns the measurement after a decision about a DaemonSet with the given revision. wasInTurn is from the memory before it.
func (t TurnTime) After(wasInTurn bool, decision *daemonset.Decision, revision string, now time.Time) TurnTime {
	switch isInTurn := decision.Memory.Updating; {
	case isInTurn && !wasInTurn:
		t.Began = now
		t.Revision = revision
		return t
	case isInTurn, t.Began.IsZero():
		return t
	}

	// A turn that ends with another revision includes a failure and its rollback.
	hasSucceeded := decision.Status.Available && decision.Status.Revision == t.Revision
	if hasSucceeded && now.After(t.Began) {
		t.Last = now.Sub(t.Began)
		t.LastRevision = t.Revision
	}
	t.Began = time.Time{}
	t.Revision = ""
	return t
}

// Of returns how long the host has needed for its pod of a revision; 0 if no turn has brought that pod.
func (t TurnTime) Of(revision string) time.Duration {
	if revision != t.LastRevision {
		return 0
	}
	return t.Last
}
