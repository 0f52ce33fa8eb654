// Package losses has the messages of picket recover and of the automatic snapshots, for the agent and its clients.
package losses

import (
	"context"
	"time"

	"github.com/picketd/picket/internal/manifest/backup"
)

// Service is the agent's side.
type Service interface {
	// Survey asks all reachable hosts, and returns what this host is missing.
	Survey(ctx context.Context) (Survey, error)
	// Recover acts on a Survey, and returns what is still missing.
	Recover(ctx context.Context, r Request) (Survey, error)
	// Snapshots lists this host's snapshots, the newest first.
	Snapshots() ([]Snapshot, error)
	// ReadSnapshot returns a snapshot as a backup whose Secrets are not encrypted.
	ReadSnapshot(name string) (backup.File, error)
}

// Survey is what a host is missing.
type Survey struct {
	Host string `json:"host"`
	// ID changes whenever a Request would have another effect.
	ID string `json:"id"`
	// StateLost means that the host has lost its state, and that nothing shows which objects it had.
	StateLost bool   `json:"stateLost,omitempty"`
	Items     []Item `json:"items"`
	// Unasked lists the hosts that did not answer. They may have more.
	Unasked []string `json:"unasked,omitempty"`
}

// IsComplete reports whether nothing is missing.
func (s Survey) IsComplete() bool { return !s.StateLost && len(s.Items) == 0 }

// Keys returns the keys of the items that can, or cannot, be recovered.
func (s Survey) Keys(recoverable bool) (keys []string) {
	for _, item := range s.Items {
		if (item.Source != Nowhere) == recoverable {
			keys = append(keys, item.Key)
		}
	}
	return keys
}

// Item is a missing object, or its missing last version.
type Item struct {
	Key     string    `json:"key"`
	Source  Source    `json:"source"`
	Deleted bool      `json:"deleted,omitempty"` // the missing version is a deletion
	Author  string    `json:"author,omitempty"`
	Door    string    `json:"door,omitempty"` // that has signed it
	Time    time.Time `json:"time,omitzero"`
}

// Source is where a missing object still exists.
type Source string

// These are the sources.
const (
	OtherHosts   Source = "other hosts"
	LastSnapshot Source = "snapshot"
	Nowhere      Source = "lost"
)

// Request is an administrator's decision about a Survey.
type Request struct {
	ID string `json:"id"`
	// AcceptLoss gives up what cannot be recovered. Discard also gives up what only other hosts have.
	AcceptLoss bool   `json:"acceptLoss,omitempty"`
	Discard    bool   `json:"discard,omitempty"`
	Author     string `json:"-"`
}

// SnapshotSuffix ends the name of every snapshot.
const SnapshotSuffix = ".snapshot"

// Snapshot describes an automatic snapshot.
type Snapshot struct {
	Name    string    `json:"name"`
	Time    time.Time `json:"time,omitzero"`
	Objects int       `json:"objects"`
	// Absent lists its objects that the fleet does not have now.
	Absent []string `json:"absent,omitempty"`
	Error  string   `json:"error,omitempty"` // why it cannot be read
}
