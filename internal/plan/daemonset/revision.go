package daemonset

import (
	"bytes"
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/rand"

	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// defaultHistoryLimit is Kubernetes' default of revisionHistoryLimit.
const defaultHistoryLimit = 10

// NextHistory returns the revision history for the desired object ds, sorted by .Revision: the current revision is the last. If the
// history has a revision with the same template, that one becomes current again: it gets the next number and keeps its name, hash and
// bytes. live lists the revisions (hash or name) that pods still run: they are never dropped. Neither history nor ds is changed;
// equal input gives equal output. A new revision has no creationTimestamp, the caller sets it.
func NextHistory(history []*appsv1.ControllerRevision, ds *appsv1.DaemonSet, live []string) []*appsv1.ControllerRevision {
	return NextHistoryDefaulted(history, ds, live, func(*corev1.PodTemplateSpec) {})
}

// NextHistoryDefaulted is NextHistory for a caller that can set a template's defaults with complete. Templates that are equal after
// that count as equal, so that a picketd with one more default or optional field creates no new revision.
func NextHistoryDefaulted(
	history []*appsv1.ControllerRevision, ds *appsv1.DaemonSet, live []string, complete func(*corev1.PodTemplateSpec),
) []*appsv1.ControllerRevision {
	history = slices.Clone(history)
	slices.SortStableFunc(history, func(a, b *appsv1.ControllerRevision) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Name, b.Name))
	})
	data, err := revisionData(&ds.Spec.Template)
	if err != nil {
		// Only a template that did not come from JSON can fail to be encoded as JSON; it never becomes a revision.
		return history
	}
	isLive := func(r *appsv1.ControllerRevision) bool {
		return slices.Contains(live, RevisionHash(r)) || slices.Contains(live, r.Name)
	}

	isOf := revisionOf(&ds.Spec.Template, data, complete)

	var current *appsv1.ControllerRevision
	var old []*appsv1.ControllerRevision
	for _, r := range slices.Backward(history) {
		switch equal := isOf(r); {
		case equal && current == nil:
			current = r
		case !equal || isLive(r): // an older revision with the same template is kept only while pods run it
			old = append(old, r)
		}
	}
	slices.Reverse(old)
	next := int64(1)
	if len(old) > 0 {
		next = old[len(old)-1].Revision + 1
	}
	switch {
	case current == nil:
		current = newRevision(ds, data, next, history)
	case current.Revision < next:
		current = current.DeepCopy()
		current.Revision = next
	}
	return append(pruneHistory(old, historyLimit(ds), isLive), current)
}

// revisionOf returns a function that reports whether a revision has this template. data is that of a new revision with the template.
func revisionOf(template *corev1.PodTemplateSpec, data []byte, complete func(*corev1.PodTemplateSpec)) func(*appsv1.ControllerRevision) bool {
	wanted := template.DeepCopy()
	complete(wanted)
	return func(r *appsv1.ControllerRevision) bool {
		if bytes.Equal(r.Data.Raw, data) {
			return true
		}
		if !bytes.Contains(r.Data.Raw, []byte(revisionmeta.Fingerprint(template))) {
			return false // it has other contents of ConfigMaps, and need not be decoded
		}
		stored, err := Template(r)
		if err != nil {
			return false
		}
		complete(stored)
		return apiequality.Semantic.DeepEqual(stored, wanted)
	}
}

// pruneHistory drops the oldest revisions that no pod runs, until limit are left.
func pruneHistory(old []*appsv1.ControllerRevision, limit int, isLive func(*appsv1.ControllerRevision) bool) []*appsv1.ControllerRevision {
	excess := len(old) - limit
	return slices.DeleteFunc(old, func(r *appsv1.ControllerRevision) bool {
		if excess <= 0 || isLive(r) {
			return false
		}
		excess--
		return true
	})
}

func historyLimit(ds *appsv1.DaemonSet) int {
	if ds.Spec.RevisionHistoryLimit == nil {
		return defaultHistoryLimit
	}
	return int(*ds.Spec.RevisionHistoryLimit)
}

// revisionData returns the patch that restores the template, with the same bytes as Kubernetes writes: keys sorted.
func revisionData(template *corev1.PodTemplateSpec) ([]byte, error) {
	typed, err := json.Marshal(template)
	if err != nil {
		return nil, fmt.Errorf("cannot encode the pod template as JSON: %w", err)
	}
	fields := map[string]any{}
	if err := json.Unmarshal(typed, &fields); err != nil {
		return nil, fmt.Errorf("cannot decode the pod template's JSON: %w", err)
	}
	fields["$patch"] = "replace"
	return json.Marshal(map[string]any{"spec": map[string]any{"template": fields}})
}

// newRevision returns the ControllerRevision for data. Its name is derived from the hash and never changes. If another template of
// the history has the same hash, a counter is hashed too until the name is free.
func newRevision(ds *appsv1.DaemonSet, data []byte, number int64, history []*appsv1.ControllerRevision) *appsv1.ControllerRevision {
	taken := func(hash string) bool {
		return slices.ContainsFunc(history, func(r *appsv1.ControllerRevision) bool { return RevisionHash(r) == hash })
	}
	hash := hashOf(data)
	for collisions := 1; taken(hash); collisions++ {
		hash = hashOf(strconv.AppendInt(slices.Clone(data), int64(collisions), 10))
	}
	labels := maps.Clone(ds.Spec.Template.Labels)
	if labels == nil {
		labels = map[string]string{}
	}
	labels[appsv1.ControllerRevisionHashLabelKey] = hash
	// last-applied is as large as the DaemonSet itself and has no information about the revision; the change cause stays.
	annotations := maps.Clone(ds.Annotations)
	delete(annotations, corev1.LastAppliedConfigAnnotation)
	delete(annotations, AnnotationRolledBack)
	delete(annotations, revisionmeta.AnnotationFailed)
	delete(annotations, revisionmeta.AnnotationSkipped)
	delete(annotations, protect.AnnotationCopy)
	name := ds.Name + "-" + hash
	return &appsv1.ControllerRevision{
		ObjectMeta: metav1.ObjectMeta{
			Name:            name,
			Namespace:       ds.Namespace,
			UID:             types.UID(deriveUUID("ControllerRevision", string(ds.UID), name).String()),
			Labels:          labels,
			Annotations:     annotations,
			OwnerReferences: []metav1.OwnerReference{ownerRef(ds)},
		},
		Data:     runtime.RawExtension{Raw: data},
		Revision: number,
	}
}

// hashOf returns a hash in Kubernetes' style: the digits of an FNV-1a sum, encoded without vowels.
func hashOf(data []byte) string {
	sum := fnv.New32a()
	sum.Write(data)
	return rand.SafeEncodeString(strconv.FormatUint(uint64(sum.Sum32()), 10))
}

// MatchesHash reports whether a revision of ds has the data that its name and hash were derived from, however the JSON is formatted.
func MatchesHash(ds *appsv1.DaemonSet, rev *appsv1.ControllerRevision) bool {
	const maxCollisions = 16 // each has a chance of about one in a billion
	var fields map[string]any
	if json.Unmarshal(rev.Data.Raw, &fields) != nil || rev.Name != ds.Name+"-"+RevisionHash(rev) {
		return false
	}
	data, err := json.Marshal(fields)
	hash := hashOf(data)
	for collisions := 1; hash != RevisionHash(rev) && collisions <= maxCollisions; collisions++ {
		hash = hashOf(strconv.AppendInt(slices.Clone(data), int64(collisions), 10))
	}
	return err == nil && hash == RevisionHash(rev)
}

// RevisionHash returns the value of the label controller-revision-hash on the revision's pods.
func RevisionHash(rev *appsv1.ControllerRevision) string {
	return rev.Labels[appsv1.ControllerRevisionHashLabelKey]
}

// WithTemplate puts the template of a revision into the JSON of its DaemonSet. The template is used as it is stored: with the fields
// that a newer picketd has written, and without the defaults that this one would add. So every host recognises the revision's
// template in the DaemonSet.
func WithTemplate(daemonSet []byte, rev *appsv1.ControllerRevision) ([]byte, error) {
	var object, patch map[string]any
	if err := cmp.Or(json.Unmarshal(daemonSet, &object), json.Unmarshal(rev.Data.Raw, &patch)); err != nil {
		return nil, fmt.Errorf("cannot restore the pod template of revision %s: %w", rev.Name, err)
	}
	spec, isSpec := object["spec"].(map[string]any)
	data, _ := patch["spec"].(map[string]any)
	template, isTemplate := data["template"].(map[string]any)
	if !isSpec || !isTemplate {
		return nil, fmt.Errorf("cannot restore the pod template of revision %s: the revision has no template", rev.Name)
	}
	delete(template, "$patch")
	spec["template"] = template
	return json.Marshal(object)
}

// Template returns the pod template of a revision.
func Template(rev *appsv1.ControllerRevision) (*corev1.PodTemplateSpec, error) {
	var patch struct {
		Spec struct {
			Template *corev1.PodTemplateSpec `json:"template"`
		} `json:"spec"`
	}
	if err := json.Unmarshal(rev.Data.Raw, &patch); err != nil {
		return nil, fmt.Errorf("cannot read the pod template of revision %s: %w", rev.Name, err)
	}
	if patch.Spec.Template == nil {
		return nil, fmt.Errorf("cannot read the pod template of revision %s: its data has no spec.template", rev.Name)
	}
	return patch.Spec.Template, nil
}

// ownerRef returns the reference to the DaemonSet, as the controller of its pods and revisions.
func ownerRef(ds *appsv1.DaemonSet) metav1.OwnerReference {
	if job, ok := JobOf(ds.Name); ok {
		return *metav1.NewControllerRef(&metav1.ObjectMeta{Name: job, UID: ds.UID}, schema.GroupVersionKind{Group: "batch", Version: "v1", Kind: "Job"})
	}
	return *metav1.NewControllerRef(ds, appsv1.SchemeGroupVersion.WithKind("DaemonSet"))
}
