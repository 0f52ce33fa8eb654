package podspec

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// Key is a key of a ConfigMap or Secret.
type Key struct {
	Object Ref
	Name   string
}

// KeysOf returns the sorted keys of a ConfigMap or Secret, and nil for any other object.
func KeysOf(object any) (keys []string) {
	switch o := object.(type) {
	case *corev1.ConfigMap:
		keys = slices.AppendSeq(slices.Collect(maps.Keys(o.Data)), maps.Keys(o.BinaryData))
	case *corev1.Secret:
		keys = slices.AppendSeq(slices.Collect(maps.Keys(o.Data)), maps.Keys(o.StringData))
	}
	slices.Sort(keys)
	return keys
}

// RequiredKeys returns the keys without which a pod does not start, each once.
func RequiredKeys(namespace string, spec *corev1.PodSpec) (keys []Key) {
	add := func(kind, object string, optional *bool, name string) {
		key := Key{Object: Ref{Kind: kind, Namespace: namespace, Name: object}, Name: name}
		if !ptr.Deref(optional, false) && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}

	for _, c := range Containers(spec) {
		for _, env := range c.Env {
			variableKeys(env.ValueFrom, add)
		}
	}
	for i := range spec.Volumes {
		if UsesVolume(spec, spec.Volumes[i].Name) {
			volumeKeys(&spec.Volumes[i], add)
		}
	}
	return keys
}

type addKey = func(kind, object string, optional *bool, name string)

func variableKeys(source *corev1.EnvVarSource, add addKey) {
	if source == nil {
		return
	}
	if ref := source.ConfigMapKeyRef; ref != nil {
		add(kindConfigMap, ref.Name, ref.Optional, ref.Key)
	}
	if ref := source.SecretKeyRef; ref != nil {
		add(kindSecret, ref.Name, ref.Optional, ref.Key)
	}
}

func volumeKeys(v *corev1.Volume, add addKey) {
	addItems := func(kind, object string, optional *bool, items []corev1.KeyToPath) {
		for _, item := range items {
			add(kind, object, optional, item.Key)
		}
	}

	if s := v.ConfigMap; s != nil {
		addItems(kindConfigMap, s.Name, s.Optional, s.Items)
	}
	if s := v.Secret; s != nil {
		addItems(kindSecret, s.SecretName, s.Optional, s.Items)
	}
	if v.Projected == nil {
		return
	}

	for _, source := range v.Projected.Sources {
		if s := source.ConfigMap; s != nil {
			addItems(kindConfigMap, s.Name, s.Optional, s.Items)
		}
		if s := source.Secret; s != nil {
			addItems(kindSecret, s.Name, s.Optional, s.Items)
		}
	}
}
