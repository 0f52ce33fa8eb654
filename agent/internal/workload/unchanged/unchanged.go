// Package unchanged finds out whether a revision of a DaemonSet changes a running pod. It is pure, and does not compare image digests.
package unchanged

import (
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// These labels and annotations describe where a pod comes from, and not how it runs. Relabeling updates them.
var (
	revisionLabels      = []string{appsv1.ControllerRevisionHashLabelKey, "pod-template-generation"}
	revisionAnnotations = []string{
		overrides.AnnotationFromNode, daemonset.AnnotationRestartOnPlacement, daemonset.AnnotationOverride, daemonset.AnnotationNotOnNode,
		revisionmeta.AnnotationSnapshots,
	}
)

// Next returns the pod that the revision to would create on the Node now, if that is the pod that is running, of the revision from. It
// returns nil if the pods differ, or if neither revision has an annotation that allows keeping a pod.
func Next(ds *appsv1.DaemonSet, from, to *appsv1.ControllerRevision, running *corev1.Pod, node *corev1.Node) (*corev1.Pod, error) {
	before, err := daemonset.Template(from)
	if err != nil {
		return nil, err
	}
	after, err := daemonset.Template(to)
	if err != nil {
		return nil, err
	}
	allowed := ignoresPlacement(before) || ignoresPlacement(after) ||
		((overrides.Used(before.Annotations) || overrides.Used(after.Annotations)) && podspec.SamePlacement(&before.Spec, &after.Spec))
	if !allowed || !sameContents(running, from, to) {
		return nil, nil
	}
	// Users can add labels and annotations to a running pod, so its metadata is compared as it was created.
	created, err := daemonset.NewPodFrom(ds, from, node.Name, daemonset.OriginOf(running), 0)
	if err != nil {
		return nil, err
	}
	next, err := daemonset.NewPod(ds, to, node, 0)
	if err != nil {
		return nil, err
	}
	for _, key := range revisionLabels {
		created.Labels[key] = running.Labels[key]
	}
	if !sameSpec(running, next) || readsChangedField(created, next) || !sameMetadata(created, next, after) {
		return nil, nil
	}
	return next, nil
}

// Relabeled returns a copy of a running pod with the revision, the origin and the placement of next, which is a result of Next.
func Relabeled(running, next *corev1.Pod) *corev1.Pod {
	p := running.DeepCopy()
	p.Labels = withKeys(p.Labels, next.Labels, revisionLabels...)
	p.Annotations = withKeys(p.Annotations, next.Annotations, revisionAnnotations...)
	delete(p.Annotations, daemonset.AnnotationCopied)
	if copied := daemonset.CopiedFor(running, daemonset.OriginOf(next).Copied); copied != "" {
		p.Annotations[daemonset.AnnotationCopied] = copied
	}
	if !podspec.SamePlacement(&p.Spec, &next.Spec) {
		podspec.CopyPlacement(&p.Spec, &next.Spec)
		p.Generation++
	}
	return p
}

// sameContents reports whether two revisions have the same snapshots of the objects that a pod uses.
func sameContents(p *corev1.Pod, from, to *appsv1.ControllerRevision) bool {
	before, after := revisionmeta.ContentsOf(from), revisionmeta.ContentsOf(to)
	return !slices.ContainsFunc(manifest.PodConfigRefs(p.Namespace, &p.Spec), func(ref manifest.Ref) bool {
		entry := revisionmeta.EntryOf(ref.Kind, ref.Name)
		return before[entry] != after[entry]
	})
}

func ignoresPlacement(template *corev1.PodTemplateSpec) bool {
	return template.Annotations[daemonset.AnnotationRestartOnPlacement] == "false"
}

// sameSpec compares specs with this release's defaults. It ignores placement, and the fields that users and RuntimeClasses add to a pod.
func sameSpec(running, next *corev1.Pod) bool {
	a, b := running.DeepCopy(), next.DeepCopy()
	for _, p := range []*corev1.Pod{a, b} {
		manifest.DefaultPod(p)
		podspec.CopyPlacement(&p.Spec, &corev1.PodSpec{})
		p.Spec.EphemeralContainers, p.Spec.ActiveDeadlineSeconds, p.Spec.Overhead = nil, nil, nil
	}
	return equality.Semantic.DeepEqual(a.Spec, b.Spec)
}

// sameMetadata compares labels and annotations. A pod may lack the zone and the region, which earlier releases did not copy, unless
// the template of next asks for them.
func sameMetadata(created, next *corev1.Pod, template *corev1.PodTemplateSpec) bool {
	labels := withKeys(next.Labels, created.Labels, revisionLabels...)
	for _, key := range []string{corev1.LabelTopologyZone, corev1.LabelTopologyRegion} {
		_, has := created.Labels[key]
		if _, own := template.Labels[key]; !has && !own && !slices.Contains(overrides.Of(template).FromNode(), key) {
			delete(labels, key)
		}
	}
	annotations := withKeys(next.Annotations, created.Annotations, append(slices.Clip(revisionAnnotations), daemonset.AnnotationCopied)...)
	return maps.Equal(created.Labels, labels) && maps.Equal(created.Annotations, annotations)
}

// readsChangedField reports whether an environment variable has a label or an annotation that differs between the pods. Unlike a
// downwardAPI volume, it cannot follow a change.
func readsChangedField(created, next *corev1.Pod) bool {
	fields := func(p *corev1.Pod) map[string]string {
		values := map[string]string{}
		for key, value := range p.Labels {
			values["metadata.labels['"+key+"']"] = value
		}
		for key, value := range p.Annotations {
			values["metadata.annotations['"+key+"']"] = value
		}
		return values
	}
	before, after := fields(created), fields(next)
	for _, c := range podspec.Containers(&next.Spec) {
		for _, e := range c.Env {
			if from := e.ValueFrom; from != nil && from.FieldRef != nil && before[from.FieldRef.FieldPath] != after[from.FieldRef.FieldPath] {
				return true
			}
		}
	}
	return false
}

// withKeys returns a copy of m in which the keys are as in from, or absent.
func withKeys(m, from map[string]string, keys ...string) map[string]string {
	result := map[string]string{}
	maps.Copy(result, m)
	for _, key := range keys {
		delete(result, key)
		if value, found := from[key]; found {
			result[key] = value
		}
	}
	return result
}
