package manifest

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/podspec"
)

// ConfigRefs returns the ConfigMaps and Secrets that the containers and volumes of a DaemonSet's template and its overrides refer to,
// sorted, each once.
func ConfigRefs(ds *appsv1.DaemonSet) []Ref {
	var refs []podspec.Ref
	for part := range overrides.Parts(&ds.Spec.Template) {
		refs = append(refs, podspec.Configs(ds.Namespace, part)...)
	}
	return toRefs(podspec.Sorted(refs))
}

// PodConfigRefs is ConfigRefs for one pod.
func PodConfigRefs(namespace string, spec *corev1.PodSpec) []Ref {
	return toRefs(podspec.Configs(namespace, spec))
}

// NeededConfigs returns the ConfigMaps and Secrets without which some of a DaemonSet's pods do not start.
func NeededConfigs(ds *appsv1.DaemonSet) []Ref {
	var refs []podspec.Ref
	for spec := range overrides.Specs(&ds.Spec.Template) {
		refs = append(refs, podspec.RequiredConfigs(ds.Namespace, spec)...)
	}
	return toRefs(podspec.Sorted(refs))
}

// NeededAccounts returns the ServiceAccounts whose tokens a DaemonSet's pods get, except the default one, which always exists.
func NeededAccounts(ds *appsv1.DaemonSet) []Ref {
	var refs []podspec.Ref
	for spec := range overrides.Specs(&ds.Spec.Template) {
		if name := podspec.Account(spec); name != podspec.DefaultAccount && ptr.Deref(spec.AutomountServiceAccountToken, true) {
			refs = append(refs, podspec.Ref{Kind: KindServiceAccount, Namespace: ds.Namespace, Name: name})
		}
	}
	return toRefs(podspec.Sorted(refs))
}

// NeededClasses returns the RuntimeClasses of a DaemonSet's pods.
func NeededClasses(ds *appsv1.DaemonSet) []Ref {
	var refs []podspec.Ref
	for part := range overrides.Parts(&ds.Spec.Template) {
		refs = append(refs, podspec.Classes(part)...)
	}
	return toRefs(podspec.Sorted(refs))
}

// PullSecrets returns the image pull Secrets of a template and its overrides, each once.
func PullSecrets(template *corev1.PodTemplateSpec) (all []corev1.LocalObjectReference) {
	for part := range overrides.Parts(template) {
		for _, secret := range part.ImagePullSecrets {
			if !slices.Contains(all, secret) {
				all = append(all, secret)
			}
		}
	}
	return all
}

// PodRefs returns the ConfigMaps and Secrets that a pod of a namespace refers to, those for pulling its images included.
func PodRefs(namespace string, spec *corev1.PodSpec) []Ref {
	return toRefs(podspec.Contents(namespace, spec))
}

func toRefs(used []podspec.Ref) (refs []Ref) {
	for _, ref := range used {
		refs = append(refs, Ref(ref))
	}
	return refs
}
