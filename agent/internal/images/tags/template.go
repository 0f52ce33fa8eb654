package tags

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
)

// InTemplate returns the tags of a template and its overrides with their pull policies. It omits policy Never, with which a host uses its
// local image.
func InTemplate(template *corev1.PodTemplateSpec) map[string]corev1.PullPolicy {
	return readTags(template).Policies
}

// currentTags returns the tags of a DaemonSet's current revision. The caller must not change them.
func currentTags(d *specs.Entry) specs.Tags {
	if !d.HasOverrides() {
		return readTags(&d.Object.Spec.Template)
	}
	if revision := specs.CurrentRevision(d.Revisions); d.Tags.Revision != revision {
		d.Tags = readTags(&d.Object.Spec.Template)
		d.Tags.Revision = revision
	}
	return d.Tags
}

func readTags(template *corev1.PodTemplateSpec) specs.Tags {
	tags := specs.Tags{Policies: map[string]corev1.PullPolicy{}, Overrides: map[string][]int{}}
	template = template.DeepCopy()
	manifest.DefaultTemplate(template)
	set := overrides.Of(template)
	for override := range set.Len() + 1 {
		spec := &template.Spec
		if set.MayChangeImages(override) {
			spec = cmp.Or(overrides.Spec(template, override), &corev1.PodSpec{})
		}
		for _, i := range podspec.Images(spec) {
			if !isPinnable(i) {
				continue
			}
			ref := i.Reference
			tags.Overrides[ref] = append(tags.Overrides[ref], override)
			if tags.Policies[ref] != corev1.PullAlways {
				tags.Policies[ref] = i.PullPolicy
			}
		}
	}
	return tags
}

func isPinnable(i podspec.Image) bool {
	return i.Reference != "" && !hasDigest(i.Reference) && i.PullPolicy != corev1.PullNever
}

// repositoryUsers returns a function that reports whether an override of a template has an image from a repository, or nil if none has.
func repositoryUsers(template *corev1.PodTemplateSpec, repository string) func(override int) bool {
	uses := func(spec *corev1.PodSpec) bool {
		return spec != nil && fleet.UsesRepository(spec, []string{repository})
	}
	if !slices.ContainsFunc(slices.Collect(overrides.Parts(template)), uses) {
		return nil
	}
	known := map[int]bool{}
	return func(override int) bool {
		if _, ok := known[override]; !ok {
			known[override] = uses(overrides.Spec(template, override))
		}
		return known[override]
	}
}
