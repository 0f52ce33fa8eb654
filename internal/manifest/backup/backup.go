// Package backup defines the format of a fleet's backup. picketd exports a backup, `picket backup` saves it with the Secrets encrypted, and
// `picket restore` sends its objects back.
package backup

import (
	"encoding/json"
	"time"
)

// Format is the newest format that this release reads, and the one that it writes. A later release reads all earlier ones.
const Format = 1

// File is a backup. Its fields, in JSON, are documented in docs/design/backups.md.
type File struct {
	Format  int       `json:"format"`
	Fleet   string    `json:"fleet"`
	Host    string    `json:"host"`    // the host that exported the backup
	Picketd string    `json:"picketd"` // the host's release
	Time    time.Time `json:"time"`
	// Problems lists the reasons why objects may be missing.
	Problems []string `json:"problems,omitempty"`
	// Index is nil in a file without checksums.
	Index *Index `json:"index,omitempty"`
	// Secrets is a JSON list of further objects, encrypted with age in ASCII armor.
	Secrets string   `json:"secrets,omitempty"`
	Objects []Object `json:"objects"`
}

// Object is an object as the fleet stores it: the user's content and the fleet's version metadata.
type Object struct {
	Key        string    `json:"key"`        // "DaemonSet/default/web"
	Generation uint64    `json:"generation"` // of the stored version; every write increments it
	Birth      uint64    `json:"birth"`      // the generation in which the object was created; the uid depends on it
	Author     string    `json:"author"`
	Time       time.Time `json:"time"`
	// Body has the object itself (object), its creation time (created), and the revisions of a DaemonSet (revisions).
	Body json.RawMessage `json:"body"`
	// Hash, Content and Past are SHA-256 sums of the object, the last applied manifest, and earlier manifests. Past prevents an old
	// manifest file that reaches a host late from being applied again.
	Hash    []byte   `json:"hash"`
	Content []byte   `json:"content"`
	Past    [][]byte `json:"past,omitempty"`
	// Unfinished is set for a DaemonSet whose current revision had yet to pass. Otherwise a restore gives that revision to all hosts at once.
	Unfinished bool `json:"unfinished,omitempty"`
	// Checksum is a SHA-256 sum of the fields from Key to Past. picket backup adds it; earlier releases ignore it.
	Checksum []byte `json:"checksum,omitempty"`
}

// Options control how objects are restored.
type Options struct {
	// Replace also overwrites existing objects that differ.
	Replace bool
	// DryRun changes nothing.
	DryRun bool
	// IgnoreQuota restores objects beyond the limits of a fleet.
	IgnoreQuota bool
	Author      string
}

// Outcome is the effect of a restore on one object.
type Outcome string

// The outcomes. HistoryRestored means that the object was unchanged, but missing revisions were added.
const (
	Restored        Outcome = "restored"
	Replaced        Outcome = "replaced"
	HistoryRestored Outcome = "history restored"
	Unchanged       Outcome = "unchanged"
	Kept            Outcome = "kept"
	Refused         Outcome = "refused"
)

// Result is the result of restoring one object.
type Result struct {
	Object  string  `json:"object"` // "daemonset/default/web"
	Outcome Outcome `json:"outcome"`
	Message string  `json:"message,omitempty"` // why it was refused
}
