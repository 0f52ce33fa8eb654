package pods

import (
	"cmp"
	"encoding/binary"
	"math"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

// A status is too small for the IDs of containers and images, so it has what other hosts need to derive them: a varint for each container,
// with these bits and the restart count. Zeros at the end are left out, except for the first byte.
const (
	hasShortID    = 1 << iota
	hasOtherImage // than the fleet's digest for its tag
	oneRestart
)

// expectedImageID returns the imageID of a container that runs the fleet's digest; "" if there is none. tags may be nil.
func expectedImageID(p *corev1.Pod, image string, tags pod.Tags) string {
	_, digest, pinned := strings.Cut(image, "@")
	if !pinned && tags != nil {
		digest, _ = tags.Digest(p, image)
	}
	if digest == "" {
		return ""
	}
	return runtime.ImageRepository(image) + "@" + digest
}

// describeContainers returns daemonset.Pod.Containers.
func describeContainers(p *corev1.Pod, tags pod.Tags) string {
	var b []byte
	for _, c := range ContainerStatuses(p) {
		n := uint64(c.RestartCount) * oneRestart
		if strings.HasPrefix(pod.ContainerID(c.ContainerID), string(p.UID)) {
			n |= hasShortID
		}
		if c.ContainerID != "" && c.ImageID != expectedImageID(p, c.Image, tags) {
			n |= hasOtherImage
		}
		b = binary.AppendUvarint(b, n)
	}
	return cmp.Or(strings.TrimRight(string(b), "\x00"), "\x00")
}

// ImageIDs returns the expected imageID of each image of a pod.
func ImageIDs(p *corev1.Pod, tags pod.Tags) map[string]string {
	ids := map[string]string{}
	for _, image := range podspec.ImageReferences(&p.Spec) {
		ids[image] = expectedImageID(p, image, tags)
	}
	return ids
}

// IdentifyContainers sets the restart counts and IDs in the status of another host's pod, from daemonset.Status.Containers and ImageIDs.
func IdentifyContainers(p *corev1.Pod, containers string, imageIDs map[string]string) {
	if containers == "" {
		return
	}
	var last corev1.ContainerState // the status has only the latest exit of the whole pod
	for _, c := range ContainerStatuses(p) {
		last = cmp.Or(last, c.LastTerminationState)
	}
	numbers := strings.NewReader(containers)
	for _, list := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses} {
		for i := range list {
			c := &list[i]
			n, _ := binary.ReadUvarint(numbers) // 0 at the end
			c.RestartCount = int32(min(n/oneRestart, math.MaxInt32))
			if c.RestartCount > 0 {
				c.LastTerminationState = last
			} else if c.Ready {
				c.LastTerminationState = corev1.ContainerState{}
			}
			if c.State.Waiting != nil && c.RestartCount == 0 && p.Status.Phase != corev1.PodRunning {
				continue // it has not run yet
			}
			id := podspec.LongContainerID
			if n&hasShortID != 0 {
				id = podspec.ShortContainerID
			}
			c.ContainerID = podspec.ContainerIDScheme + id(p, c.Name, int(c.RestartCount))
			if n&hasOtherImage == 0 {
				c.ImageID = imageIDs[c.Image]
			}
		}
	}
}
