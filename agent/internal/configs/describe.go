package configs

import (
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/restored"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/text/shortlist"
)

// maxNamedKeys limits the keys that the history names for one ConfigMap.
const maxNamedKeys = 20

// DescribeChange implements revision.Objects. It names the keys that differ. It has no values and no keys of Secrets, because all hosts and
// all viewers can read revisions.
func (b Objects) DescribeChange(entry, fromID, toID string) string {
	from, to := snapshotOf(b.ds, entry, fromID), snapshotOf(b.ds, entry, toID)
	before, okBefore := b.tx.digestOf(from)
	after, okAfter := b.tx.digestOf(to)
	switch {
	case from.ID == revisionmeta.Absent:
		return "created"
	case to.ID == revisionmeta.Absent:
		return "deleted"
	case !okBefore || !okAfter || revisionmeta.IsSecret(to.Entry) || maps.Equal(before, after):
		return "replaced"
	}
	var changes []string
	for key, value := range after {
		if was, had := before[key]; !had {
			changes = append(changes, key+" added")
		} else if was != value {
			changes = append(changes, key+" changed")
		}
	}
	for key := range before {
		if _, has := after[key]; !has {
			changes = append(changes, key+" removed")
		}
	}
	slices.Sort(changes)
	return shortlist.Commas.Join(changes, maxNamedKeys)
}

// AddCondition adds the condition ConfigOutdated to the status of a DaemonSet that does not use the present contents, or that has returned
// to a revision without its contents.
func AddCondition(store Store, ds *appsv1.DaemonSet, h revision.History, since metav1.Time) {
	c := appsv1.DaemonSetCondition{Type: reasons.ConfigOutdated, Status: corev1.ConditionTrue, LastTransitionTime: since}
	current := h.Current()
	if current.Unknown.Len() > 0 && restored.IsPending(ds) {
		c.Reason, c.Message = reasons.ContentsNotRestored, revisionmeta.NotRestored(current.Object)
	}
	if c.Message == "" {
		c.Reason, c.Message = reasons.SecretDeleted, describeDeleted(Transaction{Store: store}.For(ds), h)
	}
	if c.Message == "" {
		c.Reason, c.Message = describeSkipped(ds, current.Contents)
	}
	if c.Message != "" {
		ds.Status.Conditions = append(ds.Status.Conditions, c)
	}
}

// describeDeleted returns what follows from the deletion of a Secret without which no pod starts; "" if there is none.
func describeDeleted(b Objects, h revision.History) string {
	for _, entry := range h.DeletedSecrets(b) {
		if !slices.Contains(manifest.NeededConfigs(b.ds), b.refOf(entry)) {
			continue
		}
		effect := "running pods keep their files, but no container can start"
		if !h.Current().Erased.Has(entry) {
			until := b.Present(entry).Deleted.Add(revisionmeta.KeepDeleted)
			effect = "after " + until.UTC().Format(time.RFC3339) + ", " + effect
		}
		return revisionmeta.Describe([]string{entry}) + " was deleted: " + effect + ". Create the Secret again, or remove it from the pod template"
	}
	return ""
}

// describeSkipped explains why a DaemonSet does not use the live contents. The message is empty if it does.
func describeSkipped(ds *appsv1.DaemonSet, inUse revisionmeta.Contents) (reason, message string) {
	live := skippedContents(ds)
	names := inUse.Differing(live)
	if len(names) == 0 {
		return "", ""
	}
	required := manifest.NeededConfigs(ds)
	deleted := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return live[name] != revisionmeta.Absent || !slices.Contains(required, snapshotOf(ds, name, "").Source())
	})
	if len(deleted) > 0 {
		return reasons.ConfigMapDeleted, "the pods use the last contents of " + revisionmeta.Describe(deleted) + ", which was deleted; " +
			"apply the " + kindOf(deleted) + " again, or remove it from the pod template"
	}
	if revisionmeta.HasFailed(ds) { // the failure has the advice
		return reasons.EarlierContents, "the pods use the earlier contents of " + revisionmeta.Describe(names) + ", which the rollback restored"
	}
	return reasons.EarlierContents, "the pods use the earlier contents of " + revisionmeta.Describe(names) + ", which an undo or a rollback restored; " +
		"apply a corrected or the earlier " + kindOf(names) + ", or restart the rollout to try the change again"
}

// kindOf returns the kind of the first entry.
func kindOf(entries []string) string {
	kind, _ := revisionmeta.SourceOf(entries[0])
	return kind
}
