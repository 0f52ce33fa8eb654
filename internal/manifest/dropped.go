package manifest

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/picketd/picket/internal/spec/droppedfields"
)

const (
	noFinalizers       = "finalizers are ignored: no controller would remove them, so deletion does not wait for them"
	noGarbageCollector = "there is no garbage collector: deleting the owner does not delete this object"
)

// metadataWarnings lists the finalizers and owners of an object, which are stored but have no effect.
func metadataWarnings(obj Object) []Warning {
	d := linter{ref: RefOf(obj)}
	if len(obj.GetFinalizers()) > 0 {
		d.warn(field.NewPath("metadata", "finalizers"), noFinalizers)
	}
	if len(obj.GetOwnerReferences()) > 0 {
		d.warn(field.NewPath("metadata", "ownerReferences"), noGarbageCollector)
	}
	isCustom := func(name corev1.FinalizerName) bool { return name != corev1.FinalizerKubernetes } // Kubernetes adds that to every Namespace
	if ns, ok := obj.(*corev1.Namespace); ok && slices.ContainsFunc(ns.Spec.Finalizers, isCustom) {
		d.warn(field.NewPath("spec", "finalizers"), noFinalizers)
	}
	return d.warnings
}

// clearUnstoredNodeFields removes the fields that a Node never has, so that a dry run and a check of a manifest report them too.
func clearUnstoredNodeFields(node *corev1.Node) {
	node.GenerateName, node.Finalizers, node.OwnerReferences = "", nil, nil
	node.Spec.ConfigSource, node.Spec.DoNotUseExternalID, node.Spec.PodPreemptionPolicy = nil, "", nil
	for i, taint := range node.Spec.Taints {
		if !strings.HasPrefix(taint.Key, "node.kubernetes.io/") { // picketd's own taints have a time
			node.Spec.Taints[i].TimeAdded = nil
		}
	}
}

// addDroppedWarnings adds a warning for each field of a manifest that would not be stored, unless the field already has one.
func addDroppedWarnings(warnings []Warning, obj Object) []Warning {
	stored := obj.DeepCopyObject().(Object)
	droppedfields.ClearStatus(stored)
	Default(stored)
	if ns, ok := stored.(*corev1.Namespace); ok {
		ns.Status.Phase = corev1.NamespaceActive
	}
	for _, f := range droppedfields.Find(droppedfields.Requested(obj), nil, stored) {
		if !slices.ContainsFunc(warnings, func(w Warning) bool { return w.Field == f.Path }) {
			warnings = append(warnings, Warning{Ref: RefOf(obj), Field: f.Path, Text: f.Text})
		}
	}
	return warnings
}
