package api

import (
	"cmp"
	"maps"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/project"
	"github.com/picketd/picket/internal/spec/protect"
)

// annotationRestartedAt is what `kubectl rollout restart` writes into the pod template.
const annotationRestartedAt = "kubectl.kubernetes.io/restartedAt"

// operatorRefusal returns why an operator may not make an update, or "" if it is allowed. Operators may change labels and annotations,
// cordon a node, restart a DaemonSet, and roll its template back to one of its revisions.
func (o *objectWriter) operatorRefusal(before, after cache.Object) (refused string) {
	if changesLastApplied(before.GetAnnotations(), after.GetAnnotations()) {
		return "operators may not change the last applied configuration (" + corev1.LastAppliedConfigAnnotation + ")"
	}
	switch before.(type) {
	case *corev1.Event, *coordinationv1.Lease:
		return "" // these do not affect the fleet
	}
	rest := after.DeepCopyObject().(cache.Object)
	rest.SetLabels(before.GetLabels())
	rest.SetAnnotations(before.GetAnnotations())
	rest.SetManagedFields(before.GetManagedFields())
	rest.SetGeneration(before.GetGeneration())
	rest.SetResourceVersion(before.GetResourceVersion())
	allowed := "change labels and annotations"
	switch was := before.(type) {
	case *corev1.Pod:
		return "" // manifest.Validate restricts pod updates for all roles, and a deadline does no more than a deletion
	case *corev1.Node:
		rest.(*corev1.Node).Spec.Unschedulable = was.Spec.Unschedulable
		allowed += ", and cordon or uncordon the node"
	case *appsv1.DaemonSet:
		if key := changedProtection(was.Annotations, after.GetAnnotations()); key != "" {
			return "only admins may change " + key + ", because that could turn the DaemonSet's protection off"
		}
		if key := changedOwner(was, after); key != "" {
			return "only admins may change " + key + ", because it decides which deployment replaces or deletes the DaemonSet"
		}
		now := rest.(*appsv1.DaemonSet)
		if isRestartOnly(was, now) || o.revisionOf(was, now) != nil {
			now.Spec.Template = was.Spec.Template
		}
		allowed += ", and restart or undo a rollout"
	}
	if !apiequality.Semantic.DeepEqual(before, rest) {
		return "operators may only " + allowed
	}
	return ""
}

// changesLastApplied reports whether an update changes the last applied configuration. Even an empty one lets kubectl prune the object.
func changesLastApplied(was, is map[string]string) bool {
	before, had := was[corev1.LastAppliedConfigAnnotation]
	after, has := is[corev1.LastAppliedConfigAnnotation]
	return had != has || strings.TrimSpace(before) != strings.TrimSpace(after) // see restored.RequestPatch
}

// These keys assign an object to a compose project, an ApplySet of kubectl or a Helm release. The commands of admins act on them.
var (
	ownerLabels      = []string{project.Label, project.SourceLabel, "applyset.kubernetes.io/part-of"}
	ownerAnnotations = []string{"meta.helm.sh/release-name", "meta.helm.sh/release-namespace", "helm.sh/resource-policy"}
)

// changedOwner returns one of ownerLabels and ownerAnnotations that an update adds, changes or removes, or "".
func changedOwner(before, after cache.Object) string {
	return cmp.Or(changedKey(ownerLabels, before.GetLabels(), after.GetLabels()), changedKey(ownerAnnotations, before.GetAnnotations(), after.GetAnnotations()))
}

// changedKey returns the first key that is added, removed or changed, or "". An empty value counts, because it replaces a default.
func changedKey(keys []string, was, is map[string]string) string {
	for _, key := range keys {
		before, wasSet := was[key]
		after, isSet := is[key]
		if before != after || wasSet != isSet {
			return key
		}
	}
	return ""
}

// changedProtection returns an annotation whose change weakens or may weaken the protection of a DaemonSet, or "".
func changedProtection(was, is map[string]string) string {
	if protect.IsOn(was) {
		return changedKey(protect.Keys(), was, is)
	}
	if strings.EqualFold(is[protect.Annotation], "false") { // the fleet may be protected later
		return changedKey([]string{protect.Annotation}, was, is)
	}
	return ""
}

// isRestartOnly reports whether the templates differ at most in the restart annotation.
func isRestartOnly(a, b *appsv1.DaemonSet) bool {
	return apiequality.Semantic.DeepEqual(withoutRestart(a), withoutRestart(b))
}

func withoutRestart(ds *appsv1.DaemonSet) *corev1.PodTemplateSpec {
	t := ds.Spec.Template
	t.Annotations = maps.Clone(t.Annotations)
	delete(t.Annotations, annotationRestartedAt)
	return &t
}

// revisionOf returns the DaemonSet's own revision that has the new template; nil if there is none.
func (o *objectWriter) revisionOf(was, now *appsv1.DaemonSet) *appsv1.ControllerRevision {
	for _, obj := range o.cache.List(appsv1.Resource("controllerrevisions"), was.Namespace, nil, nil) {
		rev, ok := obj.(*appsv1.ControllerRevision)
		if !ok || !metav1.IsControlledBy(rev, was) {
			continue
		}
		template, err := daemonset.Template(rev)
		if err != nil {
			continue
		}
		then := was.DeepCopy()
		then.Spec.Template = *template
		manifest.Default(then)
		if apiequality.Semantic.DeepEqual(then.Spec.Template, now.Spec.Template) {
			return rev
		}
	}
	return nil
}
