// Package restored hands a pod template that a rollback or an undo has restored back to the DaemonSet's writer.
//
// A client removes only the fields that its previous manifest had. After a rollback that is the failed manifest, so a restored container
// or variable would stay forever. The restored fields therefore have field managers of their own. The next manifest takes them over, and
// the fields that it lacks are removed. The last applied manifest keeps its content, by which files and pruning recognize it.
package restored

import (
	"encoding/json"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// Manifest is a DaemonSet as its author wrote it, without defaults.
type Manifest map[string]any

// LastApplied returns the manifest in the last-applied annotation; nil if there is no readable manifest.
func LastApplied(ds *appsv1.DaemonSet) (m Manifest) {
	if json.Unmarshal([]byte(ds.Annotations[corev1.LastAppliedConfigAnnotation]), &m) != nil {
		return nil
	}
	return m
}

// IsComplete reports whether a manifest defines the whole DaemonSet. A server-side apply may also set single fields.
func (m Manifest) IsComplete() bool {
	selector, _, _ := unstructured.NestedFieldNoCopy(m, "spec", "selector")
	containers, _, _ := unstructured.NestedFieldNoCopy(m, "spec", "template", "spec", "containers")
	return selector != nil && containers != nil
}

// IsPending reports whether no manifest was applied since a rollback or an undo.
func IsPending(ds *appsv1.DaemonSet) bool {
	return revisionmeta.HasFailed(ds) || ds.Annotations[revisionmeta.AnnotationSkipped] != "" || slices.ContainsFunc(ds.ManagedFields, isRestorer) ||
		strings.HasSuffix(ds.Annotations[corev1.LastAppliedConfigAnnotation], emptyLine)
}

const emptyLine = "\n\n"

// RequestPatch ends the last-applied annotation with an empty line. kubectl sends nothing if its patch is empty. Now the annotation differs
// from every manifest, so the server sees the next apply.
func RequestPatch(ds *appsv1.DaemonSet) {
	if text := ds.Annotations[corev1.LastAppliedConfigAnnotation]; text != "" {
		ds.Annotations[corev1.LastAppliedConfigAnnotation] = strings.TrimSpace(text) + emptyLine
	}
}

// Adopt changes ds for a manifest that manager applies: it removes the restored fields that the manifest lacks, and calls release.
func Adopt(ds *appsv1.DaemonSet, m Manifest, manager string) error {
	err := removeLeftovers(ds, m, false)
	release(ds, manager)
	return err
}

// AdoptPatch is Adopt if only the three-way patch of the manifest is known. It removes only items of the lists whose order the patch sets.
func AdoptPatch(ds *appsv1.DaemonSet, patch map[string]any, manager string) error {
	err := removeLeftovers(ds, patch, true)
	release(ds, manager)
	return err
}

// release ends the failure, asks for the current ConfigMaps, and gives the restored fields to manager, or to nobody if manager is "".
func release(ds *appsv1.DaemonSet, manager string) {
	delete(ds.Annotations, revisionmeta.AnnotationFailed)
	delete(ds.Annotations, revisionmeta.AnnotationSkipped)
	handOver(ds, manager)
}
