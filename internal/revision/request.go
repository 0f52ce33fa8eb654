package revision

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/plan/daemonset"
)

// This file has the arguments and the result of Next.

// Intent says why a DaemonSet is written.
type Intent int

// These are the intents. The Request of the last four has the stored DaemonSet.
const (
	Apply    Intent = iota // a user or a file writes the DaemonSet
	Undo                   // a user asks for a stored revision with its contents
	Merge                  // a door combines two concurrent versions
	Follow                 // a ConfigMap or Secret may have changed, or contents must be erased
	Rollback               // the current revision has failed
	Return                 // the rollback has not helped
	Restore                // the stored history is that of a backup, and the fleet lacks the DaemonSet
)

// Request is a write of a DaemonSet.
type Request struct {
	Intent    Intent
	DaemonSet *appsv1.DaemonSet
	// UID is that of the DaemonSet after the write.
	UID types.UID
	// Files names the manifest files that ask for the write.
	Files string
	// Earlier is a backup or the losing version of a merge. Its revisions are added to the history.
	Earlier History
	// Erase has the contents whose data must go.
	Erase []Content
	// Manage records the field managers of the template that a Rollback or a Return has chosen.
	Manage func(ds *appsv1.DaemonSet)
}

// Facts are what a door knows at a write.
type Facts struct {
	Now      time.Time
	Objects  Objects
	Progress Progress
	// Tentative is set while hosts wait for the rest of the current revision's change.
	Tentative *Tentative
	// Predecessor is set if a DaemonSet of this name has just been deleted.
	Predecessor *Predecessor
}

// Progress is the state of the stored update.
type Progress struct {
	// Running has the revisions of all pods.
	Running []string
	// Statuses decide the outcome of the current revision. A Rollback needs those of all hosts.
	Statuses []daemonset.Status
	Stage    daemonset.Stage
	// HasCompleted: the current revision has run on all hosts.
	HasCompleted bool
	// IsUnfinished: a reachable host lacks the current revision. HasCanary: a protected canary has yet to pass, even if it is the only host.
	IsUnfinished, HasCanary bool
}

// Tentative marks a revision that may have the ConfigMap of a change without its template, or the reverse. It is stored.
type Tentative struct {
	// FormerNumber is the revision's number before it became current; 0 for a new revision.
	FormerNumber int64 `json:"formerNumber,omitempty"`
	// WasAvailable is set if the revision has lost its outcome because it is on trial again.
	WasAvailable bool `json:"wasAvailable,omitempty"`
}

// Predecessor is a DaemonSet at its deletion.
type Predecessor struct {
	History
	// HasPassed: its current revision has passed its waves, and has not failed.
	HasPassed bool
}

// Objects reads the ConfigMaps and Secrets of the DaemonSet's namespace, as they are after the write's transaction. Entries are those of
// revisionmeta.Contents.
type Objects interface {
	// IsContent reports whether an object belongs to revisions. isListed: the current revision lists it.
	IsContent(entry string, isListed bool) bool
	// Present returns the state of an object.
	Present(entry string) Source
	// Former returns the ID of the content for a revision that does not list an object, and whether its pods have run with that content.
	Former(entry string, r *appsv1.ControllerRevision, isCurrent bool) (id string, isKnown bool)
	// IsStored reports whether the fleet has the data of a content.
	IsStored(c Content) bool
	// HasSameData reports whether two contents of an object are known to have equal data.
	HasSameData(entry, a, b string) bool
	// DescribeChange says how two contents of an object differ, without values.
	DescribeChange(entry, from, to string) string
}

// Source is the state of a ConfigMap or Secret.
type Source struct {
	Presence Presence
	ID       string    // revisionmeta.Absent unless the object exists
	Deleted  time.Time // zero if the deletion is so old that its time is forgotten
}

// Presence says what a door has of an object.
type Presence int

// These are the values of Presence.
const (
	NotStored Presence = iota // the object has never existed, is damaged, or has not arrived
	Deleted
	Withheld // the door knows its version, but cannot read its data
	Readable
)

// Result is the DaemonSet after a write.
type Result struct {
	History
	// IsNewRevision is set if the stored history lacks the current revision.
	IsNewRevision bool
	Tentative     *Tentative
}

// Refusal is the error of an Undo or a Rollback that has no revision to restore.
type Refusal string

func (r Refusal) Error() string { return string(r) }
