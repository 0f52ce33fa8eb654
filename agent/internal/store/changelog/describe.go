package changelog

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/text/shortlist"
)

// This file says what a write changes. It names fields without their values, because an argument or a variable can be a password.

// A record has at most maxItems items of maxItemLength characters.
const (
	maxItems      = 8
	maxItemLength = 300
)

// bookkeeping are the annotations that change without being a user's change.
var bookkeeping = []string{
	corev1.LastAppliedConfigAnnotation, appsv1.DeprecatedTemplateGeneration, daemonset.AnnotationRolledBack, protect.AnnotationCopy,
	revisionmeta.AnnotationFailed, revisionmeta.AnnotationSkipped, revisionmeta.AnnotationSnapshots,
}

func describeCreation(ds *appsv1.DaemonSet) string {
	var images []string
	for _, c := range ds.Spec.Template.Spec.Containers {
		images = append(images, c.Image)
	}
	return fmt.Sprintf("created with image %.*s", maxItemLength, shortlist.Sentence.Join(images, maxItems))
}

// describeRevision adds to the changed fields what only the revision knows.
func describeRevision(r *appsv1.ControllerRevision, fields []string) (items []string) {
	if first, ok := revisionmeta.FirstNumber(r); ok {
		items = append(items, fmt.Sprint("restored revision ", first))
	}
	if keys := r.Annotations[revisionmeta.AnnotationChanges]; keys != "" {
		items = append(items, keys)
	}
	if len(items)+len(fields) == 0 {
		return []string{"contents of ConfigMaps or Secrets"}
	}
	return append(items, fields...)
}

func isAcceptance(before, after *appsv1.DaemonSet) bool {
	return revisionmeta.HasFailed(before) && !revisionmeta.HasFailed(after)
}

// differences lists the fields in which two versions differ.
func differences(before, after *appsv1.DaemonSet) ([]string, error) {
	a, errBefore := fieldsOf(before)
	b, errAfter := fieldsOf(after)
	items := compare("", a, b)
	switch was, is := protect.IsOn(before.Annotations), protect.IsOn(after.Annotations); {
	case is && !was:
		items = append(items, "protection began")
	case was && !is:
		items = append(items, "protection ended")
	}
	return items, cmp.Or(errBefore, errAfter)
}

// fieldsOf returns what users write, without the levels that all paths would share.
func fieldsOf(ds *appsv1.DaemonSet) (map[string]any, error) {
	spec := ds.Spec
	spec.Template = corev1.PodTemplateSpec{}
	fields, errSpec := runtime.DefaultUnstructuredConverter.ToUnstructured(&spec)
	pod, errPod := runtime.DefaultUnstructuredConverter.ToUnstructured(&ds.Spec.Template.Spec)
	if err := cmp.Or(errSpec, errPod); err != nil {
		return nil, err
	}
	maps.Copy(fields, pod)
	for kind, values := range map[string]map[string]string{
		"label": ds.Labels, "annotation": ds.Annotations, "pod label": ds.Spec.Template.Labels, "pod annotation": ds.Spec.Template.Annotations,
	} {
		for key, value := range values {
			if !slices.Contains(bookkeeping, key) {
				fields[kind+" "+key] = value
			}
		}
	}
	return fields, nil
}

// compare returns the paths below path at which two values differ.
func compare(path string, before, after any) (items []string) {
	a, b := membersOf(before), membersOf(after)
	_, isText := after.(string)
	switch {
	case reflect.DeepEqual(before, after):
		return nil
	case before == nil:
		return []string{path + " added"}
	case after == nil:
		return []string{path + " removed"}
	case isText && strings.HasSuffix(path, "].image"):
		return []string{fmt.Sprintf("image %s -> %s", before, after)}
	}
	for _, name := range sets.List(sets.KeySet(a).Union(sets.KeySet(b))) {
		items = append(items, compare(strings.TrimPrefix(path+name, "."), a[name], b[name])...)
	}
	if len(items) == 0 {
		return []string{path + " changed" + describeItems(before, after)}
	}
	return items
}

// describeItems says where two lists differ, such as the arguments of a container; "" for other values. It does not name a flag, because
// a flag cannot be told from a value.
func describeItems(before, after any) string {
	a, _ := before.([]any)
	b, _ := after.([]any)
	if len(a) != len(b) {
		return fmt.Sprintf(" (length %d -> %d)", len(a), len(b))
	}
	var numbers []string
	for i := range a {
		if !reflect.DeepEqual(a[i], b[i]) {
			numbers = append(numbers, strconv.Itoa(i+1))
		}
	}
	switch len(numbers) {
	case 0:
		return ""
	case 1:
		return " (item " + numbers[0] + ")"
	}
	return " (items " + shortlist.Sentence.Join(numbers, maxItems) + ")"
}

// membersOf returns the fields of an object, or the items of a list that have names, by their part of a path.
func membersOf(value any) map[string]any {
	members := map[string]any{}
	fields, _ := value.(map[string]any)
	for name, field := range fields {
		members["."+name] = field
	}
	list, _ := value.([]any)
	for _, item := range list {
		fields, _ := item.(map[string]any)
		if name, ok := fields["name"].(string); ok {
			members["["+name+"]"] = item
		}
	}
	return members
}

func shorten(items []string) []string {
	if len(items) > maxItems {
		items = append(items[:maxItems-1], fmt.Sprintf("%d more fields", len(items)-maxItems+1))
	}
	for i, item := range items {
		if len([]rune(item)) > maxItemLength {
			items[i] = fmt.Sprintf("%.*s…", maxItemLength-1, item)
		}
	}
	return items
}
