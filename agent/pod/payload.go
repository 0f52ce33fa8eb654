package pod

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// payloadOf returns the content of a volume that is made of API objects. It returns false for other volumes.
func (r resolver) payloadOf(v *corev1.Volume) (payload, bool, error) {
	p := payload{}
	var err error
	switch {
	case v.ConfigMap != nil:
		err = r.addConfigMap(p, v.ConfigMap.Name, v.ConfigMap.Items, v.ConfigMap.Optional, fileDefaults{v.ConfigMap.DefaultMode, v.ConfigMap.DefaultUser})
	case v.Secret != nil:
		err = r.addSecret(p, v.Secret.SecretName, v.Secret.Items, v.Secret.Optional, fileDefaults{v.Secret.DefaultMode, v.Secret.DefaultUser})
	case v.DownwardAPI != nil:
		err = r.addDownward(p, v.DownwardAPI.Items, fileDefaults{v.DownwardAPI.DefaultMode, v.DownwardAPI.DefaultUser})
	case v.Projected != nil:
		err = r.addProjected(p, v.Projected)
	default:
		return nil, false, nil
	}
	return p, true, err
}

// isPayload reports whether payloadOf returns content for the volume.
func isPayload(v *corev1.Volume) bool {
	return v.ConfigMap != nil || v.Secret != nil || v.DownwardAPI != nil || v.Projected != nil
}

// addProjected adds the sources of a projected volume. It skips clusterTrustBundle and podCertificate.
func (r resolver) addProjected(p payload, s *corev1.ProjectedVolumeSource) error {
	defaults := fileDefaults{s.DefaultMode, s.DefaultUser}
	for _, source := range s.Sources {
		var err error
		switch {
		case source.ConfigMap != nil:
			err = r.addConfigMap(p, source.ConfigMap.Name, source.ConfigMap.Items, source.ConfigMap.Optional, defaults)
		case source.Secret != nil:
			err = r.addSecret(p, source.Secret.Name, source.Secret.Items, source.Secret.Optional, defaults)
		case source.DownwardAPI != nil:
			err = r.addDownward(p, source.DownwardAPI.Items, defaults)
		case source.ServiceAccountToken != nil:
			err = r.addToken(p, source.ServiceAccountToken, defaults)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r resolver) addConfigMap(p payload, name string, items []corev1.KeyToPath, optional *bool, defaults fileDefaults) error {
	o, err := r.configMap(name, optional)
	if err != nil {
		return err
	}
	data := make(map[string][]byte, len(o.Data)+len(o.BinaryData))
	for k, v := range o.Data {
		data[k] = []byte(v)
	}
	maps.Copy(data, o.BinaryData)
	return addItems(p, "configmap", name, data, items, isTrue(optional), defaults)
}

func (r resolver) addSecret(p payload, name string, items []corev1.KeyToPath, optional *bool, defaults fileDefaults) error {
	o, err := r.secret(name, optional)
	if err != nil {
		return err
	}
	return addItems(p, "secret", name, o.Data, items, isTrue(optional), defaults)
}

// addItems adds all keys, or only those in items if there are any.
func addItems(p payload, kind, name string, data map[string][]byte, items []corev1.KeyToPath, optional bool, defaults fileDefaults) error {
	if len(items) == 0 {
		for k, v := range data {
			p[k] = defaults.newFile(v, nil, nil)
		}
		return nil
	}
	for _, item := range items {
		content, ok := data[item.Key]
		if !ok && optional {
			continue
		}
		if !ok {
			return configError("%s %q: references non-existent config key: %s", kind, name, item.Key)
		}
		p[path.Clean(item.Path)] = defaults.newFile(content, item.Mode, item.User)
	}
	return nil
}

func (r resolver) addDownward(p payload, items []corev1.DownwardAPIVolumeFile, defaults fileDefaults) error {
	for _, item := range items {
		var value string
		var err error
		switch {
		case item.FieldRef != nil:
			value, err = r.fieldRef(item.FieldRef.FieldPath)
		case item.ResourceFieldRef != nil:
			value, err = r.resourceField(containerNamed(r.pod, item.ResourceFieldRef.ContainerName), item.ResourceFieldRef)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", item.Path, err)
		}
		p[path.Clean(item.Path)] = defaults.newFile([]byte(value), item.Mode, item.User)
	}
	return nil
}

// fileDefaults has the default mode and owner of a volume's files. For nil, Kubernetes' defaults apply.
type fileDefaults struct {
	mode *int32
	user *int64
}

// newFile returns a file of the volume. The mode and user of its item override the volume's.
func (o fileDefaults) newFile(data []byte, mode *int32, user *int64) payloadFile {
	f := payloadFile{data: data, mode: os.FileMode(corev1.ConfigMapVolumeSourceDefaultMode), uid: cmp.Or(user, o.user)}
	if m := cmp.Or(mode, o.mode); m != nil {
		f.mode = os.FileMode(*m)
	}
	return f
}

// hasLiveVolumes reports whether the pod has volumes that are updated when ConfigMaps and Secrets change.
func hasLiveVolumes(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return isPayload(&v) })
}

// needsPodIP reports whether a volume contains the pod's IP, so that the network must be set up first.
func needsPodIP(pod *corev1.Pod) bool {
	var items []corev1.DownwardAPIVolumeFile
	for _, v := range pod.Spec.Volumes {
		if v.DownwardAPI != nil {
			items = append(items, v.DownwardAPI.Items...)
		}
		if v.Projected == nil {
			continue
		}
		for _, s := range v.Projected.Sources {
			if s.DownwardAPI != nil {
				items = append(items, s.DownwardAPI.Items...)
			}
		}
	}
	return slices.ContainsFunc(items, func(item corev1.DownwardAPIVolumeFile) bool {
		return item.FieldRef != nil && (item.FieldRef.FieldPath == "status.podIP" || item.FieldRef.FieldPath == "status.podIPs")
	})
}
