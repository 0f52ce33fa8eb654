package manifest

import (
	"cmp"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/overrides"
)

// ConfigRefs returns the ConfigMaps and Secrets that the containers and volumes of a DaemonSet's template and its overrides refer to,
// sorted, each once.
func ConfigRefs(ds *appsv1.DaemonSet) (refs []Ref) {
	for part := range overrides.Parts(&ds.Spec.Template) {
		refs = append(refs, PodConfigRefs(ds.Namespace, part)...)
	}
	return sortedRefs(refs)
}

// PodConfigRefs is ConfigRefs for one pod.
func PodConfigRefs(namespace string, spec *corev1.PodSpec) []Ref {
	return podRefs(namespace, spec, func(*bool) bool { return true })
}

// NeededConfigs returns the ConfigMaps and Secrets without which some of a DaemonSet's pods do not start.
func NeededConfigs(ds *appsv1.DaemonSet) (refs []Ref) {
	for _, t := range overrides.Of(&ds.Spec.Template).Variants(&ds.Spec.Template) {
		refs = append(refs, podRefs(ds.Namespace, &t.Spec, func(optional *bool) bool { return !isTrue(optional) })...)
	}
	return sortedRefs(refs)
}

// NeededAccounts returns the ServiceAccounts whose tokens a DaemonSet's pods get, except the default one, which always exists.
func NeededAccounts(ds *appsv1.DaemonSet) (refs []Ref) {
	for _, t := range overrides.Of(&ds.Spec.Template).Variants(&ds.Spec.Template) {
		name := cmp.Or(t.Spec.ServiceAccountName, t.Spec.DeprecatedServiceAccount, "default")
		if name != "default" && ptr.Deref(t.Spec.AutomountServiceAccountToken, true) {
			refs = append(refs, Ref{Kind: KindServiceAccount, Namespace: ds.Namespace, Name: name})
		}
	}
	return sortedRefs(refs)
}

// NeededClasses returns the RuntimeClasses of a DaemonSet's pods.
func NeededClasses(ds *appsv1.DaemonSet) (refs []Ref) {
	for part := range overrides.Parts(&ds.Spec.Template) {
		if class := part.RuntimeClassName; class != nil {
			refs = append(refs, Ref{Kind: KindRuntimeClass, Name: *class})
		}
	}
	return sortedRefs(refs)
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
	refs := PodConfigRefs(namespace, spec)
	for _, s := range spec.ImagePullSecrets {
		refs = append(refs, Ref{Kind: KindSecret, Namespace: namespace, Name: s.Name})
	}
	return refs
}

func podRefs(namespace string, spec *corev1.PodSpec, counts func(optional *bool) bool) []Ref {
	var refs []Ref
	add := func(kind, name string, optional *bool) {
		if name != "" && counts(optional) {
			refs = append(refs, Ref{Kind: kind, Namespace: namespace, Name: name})
		}
	}
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		containerRefs(&c, add)
	}
	for i := range spec.Volumes {
		volumeRefs(&spec.Volumes[i], add)
	}
	return sortedRefs(refs)
}

func sortedRefs(refs []Ref) []Ref {
	slices.SortFunc(refs, func(a, b Ref) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name)) })
	return slices.Compact(refs)
}

func containerRefs(c *corev1.Container, add func(kind, name string, optional *bool)) {
	for _, from := range c.EnvFrom {
		if from.ConfigMapRef != nil {
			add(KindConfigMap, from.ConfigMapRef.Name, from.ConfigMapRef.Optional)
		}
		if from.SecretRef != nil {
			add(KindSecret, from.SecretRef.Name, from.SecretRef.Optional)
		}
	}
	for _, env := range c.Env {
		if env.ValueFrom == nil {
			continue
		}
		if ref := env.ValueFrom.ConfigMapKeyRef; ref != nil {
			add(KindConfigMap, ref.Name, ref.Optional)
		}
		if ref := env.ValueFrom.SecretKeyRef; ref != nil {
			add(KindSecret, ref.Name, ref.Optional)
		}
	}
}

func volumeRefs(v *corev1.Volume, add func(kind, name string, optional *bool)) {
	if v.ConfigMap != nil {
		add(KindConfigMap, v.ConfigMap.Name, v.ConfigMap.Optional)
	}
	if v.Secret != nil {
		add(KindSecret, v.Secret.SecretName, v.Secret.Optional)
	}
	if v.Projected == nil {
		return
	}
	for _, source := range v.Projected.Sources {
		if source.ConfigMap != nil {
			add(KindConfigMap, source.ConfigMap.Name, source.ConfigMap.Optional)
		}
		if source.Secret != nil {
			add(KindSecret, source.Secret.Name, source.Secret.Optional)
		}
	}
}
