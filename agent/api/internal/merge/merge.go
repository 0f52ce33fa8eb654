// Package merge performs three-way merges of objects, with the field model of server-side apply.
package merge

import (
	"bytes"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/structured-merge-diff/v7/fieldpath"
	"sigs.k8s.io/structured-merge-diff/v7/typed"
)

// Result is the result of a three-way merge.
type Result struct {
	Value     *typed.TypedValue
	Merged    []fieldpath.Path // fields that took the value of lost
	Conflicts []fieldpath.Path // fields that both changed
}

// ThreeWay merges the changes from base to lost into winner.
func ThreeWay(base, lost, winner *typed.TypedValue) (Result, error) {
	m := Result{}
	ours, err := ChangedFields(base, lost)
	if err != nil {
		return m, err
	}
	theirs, err := ChangedFields(base, winner)
	if err != nil {
		return m, err
	}
	different, err := ChangedFields(lost, winner)
	if err != nil {
		return m, err
	}
	for _, field := range ours {
		switch {
		case !Overlaps(field, different): // both have the same value
		case Overlaps(field, theirs):
			m.Conflicts = append(m.Conflicts, field)
		default:
			m.Merged = append(m.Merged, field)
		}
	}
	m.Value, err = Copy(winner, lost, m.Merged)
	return m, err
}

// Copy returns into with the given fields as they are in from.
func Copy(into, from *typed.TypedValue, fields []fieldpath.Path) (*typed.TypedValue, error) {
	if len(fields) == 0 {
		return into, nil
	}
	have, err := into.ToFieldSet()
	if err != nil {
		return nil, err
	}
	want, err := from.ToFieldSet()
	if err != nil {
		return nil, err
	}
	wanted := fieldsWithin(want.Leaves(), fields)
	remove := fieldsWithin(have.Leaves(), fields).Difference(wanted)
	for _, field := range fields {
		if fieldsWithin(wanted, []fieldpath.Path{field}).Empty() {
			remove.Insert(field)
		}
	}
	return into.RemoveItems(remove).Merge(from.ExtractItems(wanted, typed.WithAppendKeyFields()))
}

// ChangedFields returns the fields in which two values differ.
func ChangedFields(a, b *typed.TypedValue) ([]fieldpath.Path, error) {
	c, err := a.Compare(b)
	if err != nil {
		return nil, err
	}
	oneSided := c.Added.Union(c.Removed)
	changed := fieldpath.NewSet()
	for path := range oneSided.Union(c.Modified).Leaves().All() {
		changed.Insert(fieldOf(path, oneSided))
	}
	var fields []fieldpath.Path
	for path := range changed.All() {
		fields = append(fields, path.Copy())
	}
	return fields, nil
}

// atomicFields are structures whose fields are only merged together.
var atomicFields = []string{"livenessProbe", "readinessProbe", "startupProbe", "lifecycle", "securityContext", "updateStrategy", "affinity"}

// fieldOf shortens a path to the unit of merging. oneSided are the paths that only one of the two values has.
func fieldOf(path fieldpath.Path, oneSided *fieldpath.Set) fieldpath.Path {
	for i, element := range path {
		switch {
		case element.FieldName != nil && slices.Contains(atomicFields, *element.FieldName):
			return path[:i+1]
		case element.FieldName != nil || i == 0:
		case path[i-1].FieldName == nil || (*path[i-1].FieldName != "containers" && *path[i-1].FieldName != "initContainers") || oneSided.Has(path[:i+1]):
			return path[:i+1]
		}
	}
	return path
}

// Overlaps reports whether path is an ancestor or descendant of, or equal to, any of others.
func Overlaps(path fieldpath.Path, others []fieldpath.Path) bool {
	return slices.ContainsFunc(others, func(o fieldpath.Path) bool {
		n := min(len(path), len(o))
		return path[:n].Equals(o[:n])
	})
}

// fieldsWithin returns the paths of a set that are at or below one of the fields.
func fieldsWithin(set *fieldpath.Set, fields []fieldpath.Path) *fieldpath.Set {
	found := fieldpath.NewSet()
	for path := range set.All() {
		if slices.ContainsFunc(fields, func(f fieldpath.Path) bool { return len(f) <= len(path) && path[:len(f)].Equals(f) }) {
			found.Insert(path.Copy())
		}
	}
	return found
}

// TransferManagedFields moves the ownership of the merged fields from the managers of winner to those of lost, with their timestamps.
func TransferManagedFields(lost, winner []metav1.ManagedFieldsEntry, merged []fieldpath.Path) []metav1.ManagedFieldsEntry {
	if len(merged) == 0 {
		return winner
	}
	var entries []metav1.ManagedFieldsEntry
	add := func(e metav1.ManagedFieldsEntry, fields *fieldpath.Set) {
		if fields.Empty() {
			return
		}
		same := func(o metav1.ManagedFieldsEntry) bool {
			return o.Manager == e.Manager && o.Operation == e.Operation && o.APIVersion == e.APIVersion && o.Subresource == e.Subresource
		}
		if i := slices.IndexFunc(entries, same); i >= 0 {
			fields = fields.Union(fieldsOf(entries[i]))
			if e.Time.Before(entries[i].Time) {
				e.Time = entries[i].Time
			}
			entries = slices.Delete(entries, i, i+1)
		}
		text, err := fields.ToJSON()
		if err == nil {
			e.FieldsV1 = metav1.NewFieldsV1(string(text))
			entries = append(entries, e)
		}
	}
	for _, e := range winner {
		fields := fieldsOf(e)
		add(e, fields.Difference(fieldsWithin(fields, merged)))
	}
	for _, e := range lost {
		add(e, fieldsWithin(fieldsOf(e), merged))
	}
	return entries
}

func fieldsOf(e metav1.ManagedFieldsEntry) *fieldpath.Set {
	fields := fieldpath.NewSet()
	if e.FieldsV1 != nil {
		_ = fields.FromJSON(bytes.NewReader([]byte(e.FieldsV1.GetRawString()))) // an unreadable entry owns no fields
	}
	return fields
}
