// Package history describes the changes of a fleet's DaemonSets. Doors store a Record with each change, and clients get a List.
package history

import (
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/route"
)

// Limit is the number of changes that a fleet keeps.
const Limit = 500

// Outcome is what became of a change.
type Outcome string

// These are the outcomes.
const (
	Applied     Outcome = "Applied" // the change created no revision
	Progressing Outcome = "Progressing"
	Complete    Outcome = "Complete"
	Unavailable Outcome = "Unavailable" // all pods have the revision, but at least half of them are not available
	Held        Outcome = "Held"        // by an anomaly
	Halted      Outcome = "Halted"
	RolledBack  Outcome = "RolledBack"
	Superseded  Outcome = "Superseded" // another change followed before the update had ended
	Deleted     Outcome = "Deleted"
)

// Revision identifies one attempt to roll out a revision. It has no number if a change created no revision.
type Revision struct {
	Namespace string `json:"namespace"`
	DaemonSet string `json:"daemonSet"`
	Number    int64  `json:"revision,omitempty"`
	Hash      string `json:"revisionHash,omitempty"`
}

// Result is an outcome with its cause.
type Result struct {
	Outcome Outcome `json:"outcome,omitempty"`
	Cause   string  `json:"cause,omitempty"`
}

// Claim is what the client that has copied a manifest file says about the file's origin. Nothing proves it.
type Claim struct {
	User   string `json:"user"`
	Commit string `json:"commit,omitempty"`
}

// Change is one entry of the history. All hosts and all viewers can read it, so images are its only values.
type Change struct {
	Time time.Time `json:"time"`
	Revision
	// Either User or File is set. Door is the host that accepted the change.
	User    string   `json:"user,omitempty"`
	File    string   `json:"file,omitempty"`
	Door    string   `json:"door"`
	Changed []string `json:"changed"`
	// Claim is zero unless a client has named the origin of File.
	Claim Claim `json:"clientClaim,omitzero"`
	Result
}

// Verdict is the result of a revision.
type Verdict struct {
	Revision
	Result
}

// Record is the stored form of a change. Its result is never updated: the record that replaces a revision has the result of that revision.
type Record struct {
	Change
	// ID is equal if several doors make the same write, for example because all of them got a file.
	ID       string  `json:"id"`
	Replaces Verdict `json:"replaces,omitzero"`
}

// List is the response of route.History.
type List struct {
	metav1.TypeMeta `json:",inline"`
	Limit           int      `json:"limit"`
	Changes         []Change `json:"changes"` // oldest first
	// Truncated is set if older changes were dropped because of the limit.
	Truncated bool `json:"truncated,omitempty"`
	// Warnings explain why other changes are missing.
	Warnings []string `json:"warnings,omitempty"`
}

// NewList combines records, oldest first, with the present results of the current revisions.
func NewList(records []Record, current []Verdict) List {
	changes, seen := []Change{}, map[string]bool{}
	latest := map[Revision]int{} // indexes of changes; a recreated DaemonSet repeats its revisions
	conclude := func(v Verdict) {
		if i, ok := latest[v.Revision]; ok && changes[i].Cause == "" { // not every door has seen the cause
			changes[i].Result = v.Result
		}
	}
	for _, r := range records {
		conclude(r.Replaces)
		if seen[r.ID] {
			continue
		}
		seen[r.ID] = true
		if r.Number > 0 {
			latest[r.Revision], r.Outcome = len(changes), Superseded // a write that loses a conflict never gets a verdict
		}
		changes = append(changes, r.Change)
	}
	for _, v := range current {
		conclude(v)
	}
	excess := max(0, len(changes)-Limit)
	return List{TypeMeta: metav1.TypeMeta{APIVersion: route.APIVersion, Kind: "History"}, Limit: Limit, Changes: changes[excess:], Truncated: excess > 0}
}

// Select keeps the changes since a time in a namespace and of a DaemonSet. A zero argument selects all.
func (l *List) Select(namespace, name string, since time.Time) {
	if len(l.Changes) > 0 && l.Changes[0].Time.Before(since) {
		l.Truncated = false
	}
	differs := func(wanted, got string) bool { return wanted != "" && wanted != got }
	l.Changes = slices.DeleteFunc(l.Changes, func(c Change) bool {
		return differs(namespace, c.Namespace) || differs(name, c.DaemonSet) || c.Time.Before(since)
	})
}
