package revisionmeta

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Contents maps ConfigMaps and Secrets, as EntryOf names them, to the IDs of their snapshots. An ID is the hash of the object's version, in
// hexadecimal, when it first had that content.
type Contents map[string]string

const kindConfigMap, kindSecret = "ConfigMap", "Secret"

// secretPrefix begins the entry of a Secret. No ConfigMap has such a name.
const secretPrefix = "secret:"

// EntryOf returns the key under which Contents list a ConfigMap or a Secret.
func EntryOf(kind, name string) string {
	if kind == kindSecret {
		return secretPrefix + name
	}
	return name
}

// SourceOf is the inverse of EntryOf.
func SourceOf(entry string) (kind, name string) {
	if name, ok := strings.CutPrefix(entry, secretPrefix); ok {
		return kindSecret, name
	}
	return kindConfigMap, entry
}

// IsSecret reports whether an entry is that of a Secret.
func IsSecret(entry string) bool { return strings.HasPrefix(entry, secretPrefix) }

// Describe returns a text such as "ConfigMap a, b and Secret c".
func Describe(entries []string) string {
	names := map[string][]string{}
	for _, entry := range entries {
		kind, name := SourceOf(entry)
		names[kind] = append(names[kind], name)
	}
	var parts []string
	for _, kind := range slices.Sorted(maps.Keys(names)) {
		parts = append(parts, kind+" "+strings.Join(names[kind], ", "))
	}
	return strings.Join(parts, " and ")
}

// Absent is the ID of an object that does not exist.
const Absent = ""

// ContentsOf returns the contents of a revision or a pod. Pods read a ConfigMap that is not listed as it is now.
func ContentsOf(o metav1.Object) Contents {
	return ParseContents(o.GetAnnotations()[AnnotationContents])
}

// ParseContents is the inverse of Contents.String. An erased content has its ID too.
func ParseContents(text string) Contents {
	c := Contents{}
	for item := range strings.SplitSeq(text, ",") {
		if name, id, ok := strings.Cut(item, "="); ok {
			c[name] = strings.TrimPrefix(id, ErasedPrefix)
		}
	}
	return c
}

// String returns the value of an annotation: "NAME=ID,NAME=ID", sorted.
func (c Contents) String() string {
	var items []string
	for _, name := range c.Names() {
		items = append(items, name+"="+c[name])
	}
	return strings.Join(items, ",")
}

// Names returns the entries, sorted.
func (c Contents) Names() []string { return slices.Sorted(maps.Keys(c)) }

// Differing returns the entries that both lists have, with different contents.
func (c Contents) Differing(other Contents) []string {
	return slices.DeleteFunc(c.Names(), func(name string) bool { id, listed := other[name]; return !listed || id == c[name] })
}

// NotRestored explains which contents a return to a revision does not restore; "" if it restores all.
func NotRestored(r *appsv1.ControllerRevision) string {
	entries := slices.Concat(UnknownOf(r), ErasedOf(r))
	if len(entries) == 0 {
		return ""
	}
	why := "they were replaced before picket recorded the contents of this revision; the pods get later contents, so apply the ConfigMap"
	if slices.ContainsFunc(entries, IsSecret) {
		why = "picket keeps them only during an update; the pods get later contents, so apply those"
	}
	return fmt.Sprintf("the earlier contents of %s cannot be restored, because %s that they need", Describe(entries), why)
}

// Fingerprint returns a template's AnnotationSnapshots.
func Fingerprint(t *corev1.PodTemplateSpec) string { return t.Annotations[AnnotationSnapshots] }

// CutFingerprint returns the JSON of a revision without the value of its template's AnnotationSnapshots, and that value.
func CutFingerprint(data []byte) (rest, fingerprint string) {
	const key = `"` + AnnotationSnapshots + `":"`
	before, after, found := strings.Cut(string(data), key)
	if !found {
		return before, ""
	}
	fingerprint, after, _ = strings.Cut(after, `"`)
	return before + key + after, fingerprint
}

// SetFingerprint sets a template's AnnotationSnapshots; "" removes it.
func SetFingerprint(t *corev1.PodTemplateSpec, value string) {
	t.Annotations = maps.Clone(t.Annotations)
	delete(t.Annotations, AnnotationSnapshots)
	if value != "" {
		metav1.SetMetaDataAnnotation(&t.ObjectMeta, AnnotationSnapshots, value)
	}
}

// SameTemplate reports whether two templates are equal apart from their fingerprints.
func SameTemplate(a, b *corev1.PodTemplateSpec) bool {
	other := *b
	SetFingerprint(&other, Fingerprint(a))
	return reflect.DeepEqual(a, &other) || equality.Semantic.DeepEqual(a, &other) // the first is much faster, and usually decides
}
