package objects

import (
	"strings"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
)

// The higher generation of an object wins, so an edit can undo a concurrent deletion. A deleted Job must never return, because the hosts
// have discarded their records of it and would run it again. So its tombstone has a generation that no edit reaches.
const (
	// MaxJobVersions limits how often users can write one Job. The generations above it are left for re-signing.
	MaxJobVersions = 500
	// jobDeletionGap is the distance from a Job's first generation to its tombstone. It is fixed, so that a Job that is created after
	// a deletion also wins against concurrent deletions of its predecessor.
	jobDeletionGap = 1024
)

// IsJobKey reports whether a key is that of a Job.
func IsJobKey(key string) bool { return strings.HasPrefix(key, manifest.KindJob+"/") }

// IsRestorable reports whether an object belongs in backups, and is imported from archived states. A restored Job would run again.
func IsRestorable(o cluster.Object) bool { return IsUserObject(o) && !IsJobKey(o.Key) }

// Tombstone returns the write that deletes a user's object. previous is the stored version, of which only the key is required.
func Tombstone(previous cluster.Object, author string) cluster.Write {
	w := cluster.Write{Key: previous.Key, Deleted: true, Author: author, Seen: true}
	if !IsJobKey(previous.Key) {
		if previous.Version.Generation > 0 {
			w.Past = HistoryOf(previous)
		}
		return w
	}
	w.Past = []Content{} // the history protects against late manifest files, which never have Jobs
	if previous.Birth > 0 {
		w.Version = &cluster.Version{Generation: max(previous.Birth+jobDeletionGap, previous.Version.Generation+1)}
	}
	return w
}
