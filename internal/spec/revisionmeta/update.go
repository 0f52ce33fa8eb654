package revisionmeta

// Kind says what a write has done when it began an update.
type Kind string

// These are the kinds of updates.
const (
	// Create: the DaemonSet is new.
	Create Kind = "Create"
	// Replace: the DaemonSet was created with a revision that needs no canary, right after its deletion or from a backup.
	Replace Kind = "Replace"
	// Change: a user has written a revision that is new, or that protection treats as new.
	Change Kind = "Change"
	// Undo: a user has gone back to an earlier revision.
	Undo Kind = "Undo"
	// Rollback: a door has replaced the failed revision From.
	Rollback Kind = "Rollback"
	// Return: a door has gone back to a change, because its rollback has not helped.
	Return Kind = "Return"
	// Restart: the revision has run on all hosts, and stays. Only pods restart that have read other contents before it listed them.
	Restart Kind = "Restart"
)

// Update describes the write that has begun a DaemonSet's latest update. It is stored with the DaemonSet. Revisions are named by their
// hashes.
type Update struct {
	Kind Kind   `json:"kind"`
	From string `json:"from,omitempty"`
	To   string `json:"to"`
	// Restores is the earlier revision that the write has asked for. It differs from To if some of its contents were erased.
	Restores string `json:"restores,omitempty"`
}

// ReplacesContents reports whether the update restores a revision with later contents in place of its erased contents.
func (u Update) ReplacesContents() bool { return u.Restores != "" && u.Restores != u.To }
