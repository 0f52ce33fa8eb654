package restored

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/structured-merge-diff/v7/fieldpath"
)

// These are the field managers of restored fields.
const (
	ByRollback = "picketd (automatic rollback)"
	ByUndo     = "picketd (undo)"
)

func isRestorer(e metav1.ManagedFieldsEntry) bool {
	return e.Manager == ByRollback || e.Manager == ByUndo
}

// fieldsOf returns the fields of the matching managers.
func fieldsOf(ds *appsv1.DaemonSet, match func(metav1.ManagedFieldsEntry) bool) *fieldpath.Set {
	all := fieldpath.NewSet()
	for _, e := range ds.ManagedFields {
		if fields := fieldpath.NewSet(); match(e) && e.FieldsV1 != nil && fields.FromJSON(strings.NewReader(e.FieldsV1.GetRawString())) == nil {
			all = all.Union(fields)
		}
	}
	return all
}

func addEntry(ds *appsv1.DaemonSet, e metav1.ManagedFieldsEntry, fields *fieldpath.Set) {
	if text, err := fields.ToJSON(); err == nil && !fields.Empty() {
		e.FieldsV1 = metav1.NewFieldsV1(string(text))
		ds.ManagedFields = append(ds.ManagedFields, e)
	}
}

func handOver(ds *appsv1.DaemonSet, manager string) {
	i := slices.IndexFunc(ds.ManagedFields, isRestorer)
	if i < 0 {
		return
	}
	combined := func(e metav1.ManagedFieldsEntry) bool {
		return isRestorer(e) || (e.Manager == manager && e.Operation == metav1.ManagedFieldsOperationUpdate)
	}
	entry, fields := ds.ManagedFields[i], fieldsOf(ds, combined)
	ds.ManagedFields = slices.DeleteFunc(ds.ManagedFields, combined)
	entry.Manager = manager
	if manager != "" {
		addEntry(ds, entry, fields)
	}
}

// Disown removes the managers of the restored fields, so that a server-side apply has no conflict with them.
func Disown(ds *appsv1.DaemonSet) { handOver(ds, "") }

// Reclaim reverts Disown for the fields that no manager of after has taken.
func Reclaim(before, after *appsv1.DaemonSet) {
	if i := slices.IndexFunc(before.ManagedFields, isRestorer); i >= 0 {
		taken := fieldsOf(after, func(metav1.ManagedFieldsEntry) bool { return true })
		addEntry(after, before.ManagedFields[i], fieldsOf(before, isRestorer).Difference(taken))
	}
}

// Overwrites reports whether a write takes a field of the spec from a manager that is neither the writer, as isWriter tells, nor a rollback
// or an undo.
func Overwrites(before, after *appsv1.DaemonSet, isWriter func(manager string) bool) bool {
	isOther := func(e metav1.ManagedFieldsEntry) bool { return !isRestorer(e) && !isWriter(e.Manager) }
	return !fieldsOf(before, isOther).Difference(fieldsOf(after, isOther)).WithPrefix(fieldNamed("spec")).Empty()
}

func fieldNamed(name string) fieldpath.PathElement { return fieldpath.PathElement{FieldName: &name} }
