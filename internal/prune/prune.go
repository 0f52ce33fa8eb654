// Package prune decides which objects may be deleted because no manifest file defines them any more. It does no I/O: package
// agent/internal/filesync/pruner collects the input and deletes the objects, and `picket prune` and `picket status` show the result.
//
// A file that is missing on one host proves nothing: it may be late, unmounted or renamed. So each door reports which objects its files
// define and which they have dropped, and nothing is deleted unless every door has reported a complete and valid directory.
package prune

import (
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Query parameters of route.Prune. They are switched on by the value "true".
const (
	ParamAllowEmpty = "allowEmpty"
	ParamRescan     = "rescan"
)

// Request holds the options of one request to route.Prune.
type Request struct {
	DryRun bool
	// AllowEmpty accepts a door whose manifests are all gone.
	AllowEmpty bool
	// Rescan makes all doors read their directories first. It is implied unless DryRun is set.
	Rescan bool
	User   string
}

// MaxObjects limits each list of an Inventory. A fleet stores no more objects.
const MaxObjects = 5000

// Ref identifies an object.
type Ref struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
}

func (r Ref) String() string {
	if r.Namespace == "" {
		return strings.ToLower(r.Kind) + "/" + r.Name
	}
	return strings.ToLower(r.Kind) + "/" + r.Namespace + "/" + r.Name
}

// Dropped is an object that a file of a door has stopped defining.
type Dropped struct {
	Ref
	File string `json:"file"`
	// Birth and Content are those of the stored object at that time. Birth changes when the object is deleted and recreated, and Content
	// when another manifest is applied.
	Birth   uint64 `json:"birth"`
	Content string `json:"content"`
}

// Inventory is what a door reports about its manifests directory.
type Inventory struct {
	Directory string `json:"directory"`
	Missing   bool   `json:"missing,omitempty"`
	// Error describes an invalid file, or why the directory cannot be read.
	Error string `json:"error,omitempty"`
	// Changing means that a file is being written, or that the directory has not been read yet.
	Changing bool `json:"changing,omitempty"`
	// Quiet is the time since a file last changed.
	Quiet time.Duration `json:"quiet"`
	// Truncated means that the files define more than MaxObjects objects, and Defined is incomplete.
	Truncated bool      `json:"truncated,omitempty"`
	Defined   []Ref     `json:"defined"`
	Dropped   []Dropped `json:"dropped"`
	// Objects is a hash of the versions of the door's stored objects.
	Objects string `json:"objects"`
	// InEffect is Objects without the obsolete objects, which each host deletes at its own time.
	InEffect string `json:"inEffect,omitempty"`
}

// Result is the schema of `picket prune -o json`.
type Result struct {
	metav1.TypeMeta `json:",inline"`
	DryRun          bool `json:"dryRun"`
	// Objects were deleted, unless DryRun is set or there are Blockers.
	Objects []Object `json:"objects"`
	// Kept were dropped from a file too, but must stay.
	Kept []Kept `json:"kept"`
	// Blockers prevent all deletions.
	Blockers []Blocker `json:"blockers"`
}

// NewResult returns an empty Result.
func NewResult() Result {
	return Result{TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "PruneResult"}, Objects: []Object{}, Kept: []Kept{}, Blockers: []Blocker{}}
}

// Object is an object with the file that defined it.
type Object struct {
	Ref
	File string `json:"file"`
}

// Kept is an object that is not deleted.
type Kept struct {
	Object
	Reason  string `json:"reason"`
	Message string `json:"message"`
	Command string `json:"command,omitempty"`
}

// The reasons of Kept.
const (
	StillInFile   = "StillInFile"
	ChangedByHand = "ChangedByHand"
	Namespace     = "Namespace"
	InUse         = "InUse"
	Unreadable    = "Unreadable"
)

// Blocker is a reason why nothing may be deleted.
type Blocker struct {
	Host    string `json:"host,omitempty"`
	Reason  string `json:"reason"`
	Message string `json:"message"`
	Command string `json:"command,omitempty"`
}

// The reasons of Blocker.
const (
	DoorUnreachable   = "DoorUnreachable"
	DoorsDiffer       = "DoorsDiffer"
	DirectoryMissing  = "DirectoryMissing"
	DirectoryEmpty    = "DirectoryEmpty"
	DirectoryChanging = "DirectoryChanging"
	InvalidFiles      = "InvalidFiles"
	TooManyObjects    = "TooManyObjects"
)
