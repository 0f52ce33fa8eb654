// Package podspec lists what a pod uses: its containers, its images and the objects that it refers to. The results leave out ephemeral
// containers, which are in no template and are authorized separately; pass the result of Debug to list what they use.
package podspec

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// DefaultAccount is the ServiceAccount of a pod that specifies none. It exists in every namespace.
const DefaultAccount = "default"

// RootCAConfigMap is the ConfigMap with the CA of the pod API. It exists in every namespace.
const RootCAConfigMap = "kube-root-ca.crt"

const (
	kindConfigMap = "ConfigMap"
	kindSecret    = "Secret"
)

// Ref identifies an object. It converts to manifest.Ref.
type Ref struct{ Kind, Namespace, Name string }

// Image is the image of a container or a volume.
type Image struct {
	Reference  string
	PullPolicy corev1.PullPolicy
}

// Containers returns the init containers, followed by the main containers.
func Containers(spec *corev1.PodSpec) []corev1.Container {
	return slices.Concat(spec.InitContainers, spec.Containers)
}

// Debug returns a spec whose main containers are the given ephemeral containers.
func Debug(containers ...corev1.EphemeralContainer) *corev1.PodSpec {
	spec := &corev1.PodSpec{}
	for _, c := range containers {
		spec.Containers = append(spec.Containers, corev1.Container(c.EphemeralContainerCommon))
	}
	return spec
}

// Images returns the image of each container, followed by those of the volumes.
func Images(spec *corev1.PodSpec) (images []Image) {
	for _, c := range Containers(spec) {
		images = append(images, Image{c.Image, c.ImagePullPolicy})
	}
	for _, v := range spec.Volumes {
		if v.Image != nil {
			images = append(images, Image{v.Image.Reference, v.Image.PullPolicy})
		}
	}
	return images
}

// ImageReferences returns the references of Images, sorted, each once.
func ImageReferences(spec *corev1.PodSpec) (refs []string) {
	for _, i := range Images(spec) {
		refs = append(refs, i.Reference)
	}
	slices.Sort(refs)
	return slices.Compact(refs)
}

// UsesVolume reports whether a container mounts a volume.
func UsesVolume(spec *corev1.PodSpec, name string) bool {
	mounts := func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == name })
	}
	return slices.ContainsFunc(spec.Containers, mounts) || slices.ContainsFunc(spec.InitContainers, mounts)
}

// Account returns the name of the ServiceAccount.
func Account(spec *corev1.PodSpec) string {
	return cmp.Or(spec.ServiceAccountName, spec.DeprecatedServiceAccount, DefaultAccount)
}

// Objects returns all objects that a pod refers to: Contents, its ServiceAccount and its RuntimeClass.
func Objects(namespace string, spec *corev1.PodSpec) []Ref {
	return slices.Concat(Contents(namespace, spec), []Ref{{"ServiceAccount", namespace, Account(spec)}}, Classes(spec))
}

// Classes returns the RuntimeClass, if the pod has one.
func Classes(spec *corev1.PodSpec) []Ref {
	if spec.RuntimeClassName == nil {
		return nil
	}
	return []Ref{{Kind: "RuntimeClass", Name: *spec.RuntimeClassName}}
}

// Contents returns the objects whose contents the pod's host needs: Configs, followed by the image pull Secrets. Vouchers sign this list,
// so all releases must agree on it and on its order.
func Contents(namespace string, spec *corev1.PodSpec) []Ref {
	refs := Configs(namespace, spec)
	for _, s := range spec.ImagePullSecrets {
		refs = append(refs, Ref{kindSecret, namespace, s.Name})
	}
	return refs
}

// Configs returns the ConfigMaps and Secrets of the containers and volumes, sorted, each once.
func Configs(namespace string, spec *corev1.PodSpec) []Ref { return configs(namespace, spec, true) }

// RequiredConfigs is Configs without the optional references and the unused volumes.
func RequiredConfigs(namespace string, spec *corev1.PodSpec) []Ref {
	return configs(namespace, spec, false)
}

// Sorted sorts the references of one namespace in place, and removes duplicates.
func Sorted(refs []Ref) []Ref {
	slices.SortFunc(refs, func(a, b Ref) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name)) })
	return slices.Compact(refs)
}

func configs(namespace string, spec *corev1.PodSpec, withOptional bool) []Ref {
	var refs []Ref
	add := func(kind, name string, optional *bool) {
		if name != "" && (withOptional || optional == nil || !*optional) {
			refs = append(refs, Ref{Kind: kind, Namespace: namespace, Name: name})
		}
	}
	for _, c := range Containers(spec) {
		containerRefs(&c, add)
	}
	for i := range spec.Volumes {
		if withOptional || UsesVolume(spec, spec.Volumes[i].Name) {
			volumeRefs(&spec.Volumes[i], add)
		}
	}
	return Sorted(refs)
}

func containerRefs(c *corev1.Container, add func(kind, name string, optional *bool)) {
	for _, from := range c.EnvFrom {
		if from.ConfigMapRef != nil {
			add(kindConfigMap, from.ConfigMapRef.Name, from.ConfigMapRef.Optional)
		}
		if from.SecretRef != nil {
			add(kindSecret, from.SecretRef.Name, from.SecretRef.Optional)
		}
	}
	for _, env := range c.Env {
		if env.ValueFrom == nil {
			continue
		}
		if ref := env.ValueFrom.ConfigMapKeyRef; ref != nil {
			add(kindConfigMap, ref.Name, ref.Optional)
		}
		if ref := env.ValueFrom.SecretKeyRef; ref != nil {
			add(kindSecret, ref.Name, ref.Optional)
		}
	}
}

func volumeRefs(v *corev1.Volume, add func(kind, name string, optional *bool)) {
	if v.ConfigMap != nil {
		add(kindConfigMap, v.ConfigMap.Name, v.ConfigMap.Optional)
	}
	if v.Secret != nil {
		add(kindSecret, v.Secret.SecretName, v.Secret.Optional)
	}
	if v.Projected == nil {
		return
	}
	for _, source := range v.Projected.Sources {
		if source.ConfigMap != nil {
			add(kindConfigMap, source.ConfigMap.Name, source.ConfigMap.Optional)
		}
		if source.Secret != nil {
			add(kindSecret, source.Secret.Name, source.Secret.Optional)
		}
	}
}

// Accounts finds the image pull Secrets of ServiceAccounts.
type Accounts interface {
	AccountPullSecrets(namespace, account string) []corev1.LocalObjectReference
}

// WithAccountSecrets returns a spec with the image pull Secrets that are in effect: its own or, without any, those of its ServiceAccount.
func WithAccountSecrets(a Accounts, namespace string, spec *corev1.PodSpec) *corev1.PodSpec {
	if len(spec.ImagePullSecrets) > 0 {
		return spec
	}
	completed := *spec
	completed.ImagePullSecrets = a.AccountPullSecrets(namespace, Account(spec))
	return &completed
}

// IsSidecar reports whether an init container keeps running beside the pod's main containers.
func IsSidecar(c *corev1.Container) bool {
	return c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways
}
