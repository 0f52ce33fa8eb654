package configs

import (
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// withdrawalsLast is how long a door remembers the digest of a deleted Secret.
const withdrawalsLast = time.Hour

// Withdrawals has the digests of the contents that revisions have lost with a deleted Secret. Helm's hooks and many pipelines delete and
// create their Secrets in each run, which must not begin an update. They are only in memory.
type Withdrawals map[revisionEntry]withdrawal

type revisionEntry struct{ namespace, revision, entry string }

type withdrawal struct {
	digest digest
	at     time.Time
}

// Prune removes the digests that have expired.
func (w Withdrawals) Prune(now time.Time) {
	maps.DeleteFunc(w, func(_ revisionEntry, known withdrawal) bool { return now.Sub(known.at) > withdrawalsLast })
}

// isWithdrawn reports whether a user has deleted a Secret that both the stored and the written template name. A Secret that was already
// deleted when a rollback returned to its template was only renamed.
func (b *Binding) isWithdrawn(entry string, undo bool) bool {
	if !revisionmeta.IsSecret(entry) || undo {
		return false
	}
	if id, skipped := skippedContents(b.DaemonSet)[entry]; skipped && id == revisionmeta.Absent {
		return false
	}
	o, _ := b.tx.Get(objects.Key(b.refOf(entry)))
	return o.Deleted && slices.Contains(b.entries(b.templates[len(b.templates)-1]), entry) && slices.Contains(b.entries(&b.DaemonSet.Spec.Template), entry)
}

// GoodEquivalent returns a revision that was available on all hosts with the binding's template and contents, apart from its withdrawn
// Secrets; nil if there is none.
func (b *Binding) GoodEquivalent() *appsv1.ControllerRevision {
	i := b.findRevision(func(i int) bool {
		r := b.History[i]
		contents := revisionmeta.ContentsOf(r)
		for _, entry := range revisionmeta.WithdrawnSecrets(r) {
			contents[entry] = b.Contents[entry]
		}
		return revisionmeta.WasAvailable(r) && maps.Equal(contents, b.Contents)
	})
	if i < 0 || len(b.Contents) == 0 {
		return nil
	}
	return b.History[i]
}

func (b *Binding) noteWithdrawal(r *appsv1.ControllerRevision, entry, id string) {
	if id == revisionmeta.Absent {
		return
	}
	if d, ok := b.tx.digestOf(snapshotOf(b.DaemonSet, entry, id)); ok {
		b.tx.Withdrawals[revisionEntry{b.DaemonSet.Namespace, r.Name, entry}] = withdrawal{d, b.tx.Now}
	}
}

// hasLostSecret reports whether a Secret was deleted after a revision had begun. The revision then lists it as withdrawn, so that no pod
// reads its successor before that has passed the canary.
func (b *Binding) hasLostSecret(entry string, r *appsv1.ControllerRevision) bool {
	if !revisionmeta.IsSecret(entry) || !fleetlevel.Level12.EnabledAt(b.tx.Level) {
		return false
	}
	before, wasStored := b.tx.Store.Get(objects.Key(b.refOf(entry)))
	if before.Deleted {
		return before.Time.After(r.CreationTimestamp.Time)
	}
	isDeletedNow := b.versionID(entry) == revisionmeta.Absent
	return wasStored && isDeletedNow
}

// isCreatedUnchanged reports whether the write creates a withdrawn Secret with the data that a revision had.
func (b *Binding) isCreatedUnchanged(entry string, r *appsv1.ControllerRevision) bool {
	former, isKnown := b.tx.Withdrawals[revisionEntry{b.DaemonSet.Namespace, r.Name, entry}]
	before, _ := b.tx.Store.Get(objects.Key(b.refOf(entry)))
	isCreated := before.Deleted && b.versionID(entry) != revisionmeta.Absent
	if !isKnown || !isCreated || !slices.Contains(revisionmeta.WithdrawnSecrets(r), entry) {
		return false
	}
	present, isReadable := b.tx.digestOf(snapshotOf(b.DaemonSet, entry, b.versionID(entry)))
	return isReadable && maps.Equal(former.digest, present)
}
