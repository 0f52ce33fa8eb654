package pod

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// volumeImages returns the images that the pod mounts as volumes.
func volumeImages(pod *corev1.Pod) []imageKey {
	var keys []imageKey
	for i := range pod.Spec.Volumes {
		if source := pod.Spec.Volumes[i].Image; source != nil {
			keys = append(keys, imageKey{source.Reference, source.PullPolicy})
		}
	}
	return keys
}

// allImages returns the images of the containers, in their order, then those of the volumes.
func (m *machine) allImages() []imageKey {
	keys := make([]imageKey, 0, len(m.containers))
	for _, c := range m.containers {
		keys = append(keys, c.image)
	}
	return append(keys, volumeImages(m.pod)...)
}

// imageSet tracks the pulls of a pod's images.
type imageSet map[imageKey]*image

// firstMissing returns the first of the images that is not present yet, nil if all are.
func (s imageSet) firstMissing(keys ...imageKey) *image {
	for _, key := range keys {
		if i := s[key]; i.state != stepDone {
			return i
		}
	}
	return nil
}

// volumeRefs returns the runtime's names of the volumes' images.
func (s imageSet) volumeRefs(pod *corev1.Pod) map[imageKey]string {
	refs := map[imageKey]string{}
	for _, key := range volumeImages(pod) {
		refs[key] = s[key].Ref
	}
	return refs
}

// mountImages mounts the volumes that are images.
func (x *executor) mountImages(ctx context.Context, refs map[imageKey]string) error {
	for i := range x.pod.Spec.Volumes {
		volume := &x.pod.Spec.Volumes[i]
		if volume.Image == nil {
			continue
		}
		ref := refs[imageKey{volume.Image.Reference, volume.Image.PullPolicy}]
		if err := x.cfg.Runtime.MountImage(ctx, string(x.pod.UID), ref, x.newVolumes(nil).path(volume)); err != nil {
			return fmt.Errorf("MountVolume.SetUp failed for volume %q: %w", volume.Name, err)
		}
	}
	return nil
}
