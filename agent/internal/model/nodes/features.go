package nodes

import "github.com/picketd/picket/agent/fleetlevel"

// declaredFeatures returns the optional kubelet features that the host's release implements, sorted, with Kubernetes' names. They follow
// from the level that the release supports, so hosts do not send them.
func (s Report) declaredFeatures() []string {
	switch {
	case !s.IsKnown():
		return nil
	case fleetlevel.HostBelow7(s.Level):
		return []string{"VolumeBindMountOptions"}
	}
	return []string{"RestartAllContainersOnContainerExits", "VolumeBindMountOptions"}
}
