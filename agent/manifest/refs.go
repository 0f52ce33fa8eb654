package manifest

import (
	"cmp"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// ConfigRefs returns the ConfigMaps and Secrets that the containers and volumes of a DaemonSet's template refer to, sorted, each
// once.
func ConfigRefs(ds *appsv1.DaemonSet) []Ref {
	return podRefs(ds.Namespace, &ds.Spec.Template.Spec, func(*bool) bool { return true })
}

// NeededConfigs returns the ConfigMaps and Secrets without which a DaemonSet's pods do not start.
func NeededConfigs(ds *appsv1.DaemonSet) []Ref {
	return podRefs(ds.Namespace, &ds.Spec.Template.Spec, func(optional *bool) bool { return !isTrue(optional) })
}

// NeededAccount returns the ServiceAccount whose token a DaemonSet's pods get, unless it is the default one, which always exists.
func NeededAccount(ds *appsv1.DaemonSet) (Ref, bool) {
	spec := &ds.Spec.Template.Spec
	name := cmp.Or(spec.ServiceAccountName, spec.DeprecatedServiceAccount, "default")
	return Ref{Kind: KindServiceAccount, Namespace: ds.Namespace, Name: name}, name != "default" && ptr.Deref(spec.AutomountServiceAccountToken, true)
}

// PodRefs returns the ConfigMaps and Secrets that a pod of a namespace refers to, those for pulling its images included.
func PodRefs(namespace string, spec *corev1.PodSpec) []Ref {
	refs := podRefs(namespace, spec, func(*bool) bool { return true })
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
