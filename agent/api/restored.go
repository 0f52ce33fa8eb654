package api

import (
	"encoding/json"
	"fmt"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/restored"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file recognizes the writes that restore a pod template, and those that apply the next manifest. See package restored.

// managePatch records the field managers of a patched object. For a DaemonSet it also handles an undo, and the first manifest after it.
func (o *objectWriter) managePatch(c *call, manager string, current cache.Object, change *objectChange, body []byte) (err error) {
	before, ok := current.(*appsv1.DaemonSet)
	if !ok {
		Manage(current, change.object, manager)
		return nil
	}
	after, patch := change.object.(*appsv1.DaemonSet), map[string]any{}
	if change.strategic {
		_ = json.Unmarshal(body, &patch) // checkPatch has decoded it
	}
	const lastApplied = corev1.LastAppliedConfigAnnotation
	switch directive, _, _ := unstructured.NestedString(patch, "spec", "template", "$patch"); {
	case directive == "replace" && o.recordUndo(before, change):
		return nil
	case !restored.IsPending(before):
		Manage(before, after, manager)
		return nil
	case after.Annotations[lastApplied] != before.Annotations[lastApplied] && restored.LastApplied(after).IsComplete():
		err = restored.Adopt(after, restored.LastApplied(after), managerName(manager))
	case change.strategic && strings.Contains(strings.ToLower(manager+c.UserAgent()), "helm"):
		err = o.adoptForHelm(after, patch, managerName(manager))
	case change.strategic && c.dryRun && manager == "kubectl-client-side-apply": // kubectl diff does not send its manifest
		err = restored.AdoptPatch(after, patch, manager)
	}
	change.requested = after.DeepCopy()
	Manage(before, after, manager)
	return err
}

// recordUndo reports whether a change restores another revision, and if so records the restored fields.
func (o *objectWriter) recordUndo(before *appsv1.DaemonSet, change *objectChange) bool {
	after := change.object.(*appsv1.DaemonSet)
	manifest.Default(after)
	to := o.revisionOf(before, after)
	if to == nil || manifest.SameSpec(before, after) {
		return false
	}
	if revisionmeta.IsFailedRevision(before, to) {
		change.warnings = append(change.warnings, fmt.Sprintf("revision %d has failed before; this undo repeats that update", to.Revision))
	}
	delete(after.Annotations, revisionmeta.AnnotationFailed)
	Manage(before, after, restored.ByUndo)
	restored.RequestPatch(after)
	change.undo = true
	return true
}

// notRestoredWarnings warns after an undo about contents that are unknown. The write itself may have been the first to record that.
func (o *objectWriter) notRestoredWarnings(change objectChange) []string {
	if !change.undo {
		return nil
	}
	ds := change.object.(*appsv1.DaemonSet)
	if to := o.revisionOf(ds, ds); to != nil && revisionmeta.NotRestored(to) != "" {
		return []string{revisionmeta.NotRestored(to)}
	}
	return nil
}

// mergeRestored is mergeApplied for an object that may have restored fields.
func (c *call) mergeRestored(opts writeOptions, current cache.Object, wanted *unstructured.Unstructured) (cache.Object, error) {
	before, ok := current.(*appsv1.DaemonSet)
	if !ok || !restored.IsPending(before) {
		return c.mergeApplied(opts, current, wanted)
	}
	base := before.DeepCopy()
	if restored.Manifest(wanted.Object).IsComplete() {
		if err := restored.Adopt(base, wanted.Object, ""); err != nil {
			return nil, err
		}
		return c.mergeApplied(opts, base, wanted)
	}
	restored.Disown(base)
	after, err := c.mergeApplied(opts, base, wanted)
	if err == nil {
		restored.Reclaim(before, after.(*appsv1.DaemonSet))
	}
	return after, err
}

// maintainRevisionMeta sets the annotations of a DaemonSet that belong to the server. before is nil on create. A new pod template ends a
// failure, and takes the current ConfigMaps. A manifest that was exported earlier neither begins a failure nor changes the fingerprint.
func (c *call) maintainRevisionMeta(change objectChange, before cache.Object) {
	ds, ok := change.object.(*appsv1.DaemonSet)
	if !ok {
		return
	}
	was, exists := before.(*appsv1.DaemonSet)
	for _, key := range []string{revisionmeta.AnnotationFailed, revisionmeta.AnnotationSkipped} {
		if !exists || was.Annotations[key] == "" || (!change.undo && !revisionmeta.SameTemplate(&was.Spec.Template, &ds.Spec.Template)) {
			delete(ds.Annotations, key)
		} else if metav1.HasAnnotation(ds.ObjectMeta, key) { // a client can only remove it
			ds.Annotations[key] = was.Annotations[key]
		}
	}
	protect.SetCopy(&ds.ObjectMeta, "")
	if exists {
		protect.SetCopy(&ds.ObjectMeta, was.Annotations[protect.AnnotationCopy])
	}
	if exists && !change.undo && c.user.role >= admin { // an operator's change of it is refused
		revisionmeta.SetFingerprint(&ds.Spec.Template, revisionmeta.Fingerprint(&was.Spec.Template))
	}
}

// withoutObsoleteRollback returns one of two concurrent versions without its automatic rollback or return, if the other version has replaced the
// failed template meanwhile. Otherwise the merge would mix the restored and the corrected template, and report a failure.
func withoutObsoleteRollback(base, version, other manifest.Object) manifest.Object {
	ds, ok := version.(*appsv1.DaemonSet)
	if !ok {
		return version
	}
	failed, corrected := base.(*appsv1.DaemonSet), other.(*appsv1.DaemonSet)
	switch {
	case isObsoleteReturn(failed, ds, corrected):
		ds = ds.DeepCopy()
		protect.SetCopy(&ds.ObjectMeta, failed.Annotations[protect.AnnotationCopy])
	case !revisionmeta.HasFailed(ds) || revisionmeta.HasFailed(failed) || revisionmeta.HasFailed(corrected),
		apiequality.Semantic.DeepEqual(failed.Spec.Template, corrected.Spec.Template):
		return version
	default:
		ds = ds.DeepCopy()
	}
	ds.Spec.Template, ds.ManagedFields = failed.Spec.Template, failed.ManagedFields
	for _, key := range []string{revisionmeta.AnnotationFailed, revisionmeta.AnnotationSkipped, daemonset.AnnotationRolledBack, corev1.LastAppliedConfigAnnotation} {
		delete(ds.Annotations, key)
		if metav1.HasAnnotation(failed.ObjectMeta, key) {
			ds.Annotations[key] = failed.Annotations[key]
		}
	}
	return ds
}

// isObsoleteReturn reports whether a door has returned to a change, while a user has corrected it or accepted its rollback in the other
// version.
func isObsoleteReturn(base, version, other *appsv1.DaemonSet) bool {
	returns := func(ds *appsv1.DaemonSet) bool {
		return protect.HasReturned(ds.Annotations) && !protect.HasReturned(base.Annotations)
	}
	isDecided := !revisionmeta.HasFailed(other) && (revisionmeta.HasFailed(base) || !apiequality.Semantic.DeepEqual(base.Spec.Template, other.Spec.Template))
	return returns(version) && !returns(other) && isDecided
}
