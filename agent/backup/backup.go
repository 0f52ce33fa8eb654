// Package backup holds the format of a fleet's backup. picketd sends one, picket backup saves it with the Secrets encrypted, and picket
// restore sends its objects back.
package backup

import (
	"encoding/json"
	"time"
)

// Format is the newest format that this release reads, and the one that it writes. A later release reads all earlier ones.
const Format = 1

// File is a backup. Its fields, in JSON, are documented in docs/recovery.md.
type File struct {
	Format  int       `json:"format"`
	Fleet   string    `json:"fleet"`
	Host    string    `json:"host"`    // that sent it
	Picketd string    `json:"picketd"` // the host's release
	Time    time.Time `json:"time"`
	// Problems say why objects may be missing.
	Problems []string `json:"problems,omitempty"`
	// Index is nil in a file without checksums.
	Index *Index `json:"index,omitempty"`
	// Secrets is a JSON list of further objects, encrypted with age in ASCII armor.
	Secrets string   `json:"secrets,omitempty"`
	Objects []Object `json:"objects"`
}

// Object is an object as the fleet stores it: what a user wrote, and what the fleet has to remember with it.
type Object struct {
	Key        string    `json:"key"`        // "DaemonSet/default/web"
	Generation uint64    `json:"generation"` // of the stored version; every write raises it
	Birth      uint64    `json:"birth"`      // the generation in which the object was created; the uid depends on it
	Author     string    `json:"author"`
	Time       time.Time `json:"time"`
	// Body has the object itself (object), its creation time (created), and the revisions of a DaemonSet (revisions).
	Body json.RawMessage `json:"body"`
	// Hash, Content and Past are SHA-256 sums of the object, of the manifest that was applied last, and of the earlier ones: an old
	// manifest file that reaches a host late does not bring these back.
	Hash    []byte   `json:"hash"`
	Content []byte   `json:"content"`
	Past    [][]byte `json:"past,omitempty"`
	// Checksum is a SHA-256 sum of the other fields. picket backup adds it; earlier releases ignore it.
	Checksum []byte `json:"checksum,omitempty"`
}

// Options say how objects are restored.
type Options struct {
	// Replace also changes objects that are there and differ.
	Replace bool
	// DryRun changes nothing.
	DryRun bool
	// IgnoreQuota restores objects beyond the limits of a fleet.
	IgnoreQuota bool
	Author      string
}

// Outcome is what a restore has done with one object.
type Outcome string

// The outcomes. An object that was there and equal can still have got the history that it lacked.
const (
	Restored        Outcome = "restored"
	Replaced        Outcome = "replaced"
	HistoryRestored Outcome = "history restored"
	Unchanged       Outcome = "unchanged"
	Kept            Outcome = "kept"
	Refused         Outcome = "refused"
)

// Result tells what has become of one object.
type Result struct {
	Object  string  `json:"object"` // "daemonset/default/web"
	Outcome Outcome `json:"outcome"`
	Message string  `json:"message,omitempty"` // why it was refused
}
