package api

import (
	"maps"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api/internal/helm"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/spec/protect"
)

// annotationRestartedAt is what `kubectl rollout restart` writes into the pod template.
const annotationRestartedAt = "kubectl.kubernetes.io/restartedAt"

// operatorRefusal returns why an operator may not make an update, or "" if it is allowed. Operators may change labels and annotations,
// cordon a node, restart a DaemonSet, and roll its template back to one of its revisions.
func (o *objectWriter) operatorRefusal(before, after Object) (refused string) {
	if refused := changedOwnership(before, after); refused != "" {
		return refused
	}
	switch before.(type) {
	case *corev1.Event, *coordinationv1.Lease:
		return "" // these do not affect the fleet
	}
	rest := after.DeepCopyObject().(Object)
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

// changedOwnership returns why an operator may not change the annotations that decide whether an admin's pruning deletes an object, or "".
func changedOwnership(was, is Object) string {
	const lastApplied = corev1.LastAppliedConfigAnnotation
	before, had := was.GetAnnotations()[lastApplied]
	after, has := is.GetAnnotations()[lastApplied]
	if had != has || strings.TrimSpace(before) != strings.TrimSpace(after) { // see restored.RequestPatch
		return "operators may not change the last applied configuration (" + lastApplied + ")"
	}
	if release := helm.ReleaseOf(was).Name; release != "" && release != helm.ReleaseOf(is).Name {
		return "operators may not take an object out of its Helm release " + release
	}
	return ""
}

// changedProtection returns an annotation whose change weakens or may weaken the protection of a DaemonSet, or "".
func changedProtection(was, is map[string]string) string {
	if !protect.IsOn(was) {
		_, given := is[protect.Annotation]
		optsOut := given && !protect.IsOn(is)
		if optsOut && differs(was, is, protect.Annotation) {
			return protect.Annotation // the fleet may be protected later
		}
		return ""
	}
	for _, key := range protect.Keys() {
		if differs(was, is, key) {
			return key
		}
	}
	return ""
}

// differs reports whether an annotation was added, removed or changed. An empty value counts, because it replaces a default.
func differs(was, is map[string]string, key string) bool {
	before, had := was[key]
	after, has := is[key]
	return had != has || before != after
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
