package configs

import (
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/restored"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/text/shortlist"
)

// maxNamedKeys limits the keys that the history names for one ConfigMap.
const maxNamedKeys = 20

// Record stores the contents on the current revision of the new history and, if that revision has just become current, how they differ from
// those of the revision before it.
func (b Binding) Record(history []*appsv1.ControllerRevision) {
	last := len(history) - 1
	current := &history[last].ObjectMeta
	delete(current.Annotations, revisionmeta.AnnotationContents) // a new revision has the annotations of its DaemonSet
	for i, r := range history {
		isNew := !slices.ContainsFunc(b.History, func(stored *appsv1.ControllerRevision) bool { return stored.Name == r.Name })
		if isNew {
			delete(r.Annotations, revisionmeta.AnnotationUnknown)
		} else if r.Name == b.proven && i < last { // a later undo restores what its pods have run with until now
			withdrawn := revisionmeta.WithdrawnSecrets(r)
			delete(r.Annotations, revisionmeta.AnnotationUnknown)
			markUnknown(r, withdrawn)
		}
	}
	if b.Contents == nil {
		return
	}
	metav1.SetMetaDataAnnotation(current, revisionmeta.AnnotationContents, b.Contents.String())
	if last == 0 || (len(b.History) > 0 && b.History[len(b.History)-1].Name == current.Name) {
		return
	}
	var changes []string
	before := revisionmeta.ContentsOf(history[last-1])
	for _, name := range before.Differing(b.Contents) {
		from, to := snapshotOf(b.DaemonSet, name, before[name]), snapshotOf(b.DaemonSet, name, b.Contents[name])
		changes = append(changes, strings.ToLower(to.Source().Kind)+"/"+to.Source().Name+": "+b.tx.describeChange(from, to))
	}
	delete(current.Annotations, revisionmeta.AnnotationChanges)
	if len(changes) > 0 {
		current.Annotations[revisionmeta.AnnotationChanges] = strings.Join(changes, "; ")
	}
}

// describeChange names the keys that differ. It has no values and no keys of Secrets, because all hosts and all viewers can read revisions.
func (t Transaction) describeChange(from, to objects.Snapshot) string {
	before, okBefore := t.digestOf(from)
	after, okAfter := t.digestOf(to)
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

// AddCondition adds the condition ConfigOutdated to the status of a DaemonSet that does not use the live contents, or that has returned
// to a revision without its contents.
func AddCondition(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, since metav1.Time) {
	c := appsv1.DaemonSetCondition{Type: reasons.ConfigOutdated, Status: corev1.ConditionTrue, LastTransitionTime: since}
	if len(history) > 0 && restored.IsPending(ds) {
		c.Reason, c.Message = reasons.ContentsNotRestored, revisionmeta.NotRestored(history[len(history)-1])
	}
	if c.Message == "" {
		c.Reason, c.Message = describeSkipped(ds, history)
	}
	if c.Message != "" {
		ds.Status.Conditions = append(ds.Status.Conditions, c)
	}
}

// describeSkipped explains why a DaemonSet does not use the live contents. The message is empty if it does.
func describeSkipped(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision) (reason, message string) {
	live := skippedContents(ds)
	names := Current(history).Differing(live)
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
