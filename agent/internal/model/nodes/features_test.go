package nodes

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestFeaturesFollowTheHostsRelease(t *testing.T) {
	info := corev1.NodeSystemInfo{Architecture: "amd64"}
	for want, report := range map[string]Report{
		"":                       {},
		"VolumeBindMountOptions": {Info: info, Level: 6},
		"RestartAllContainersOnContainerExits VolumeBindMountOptions": {Info: info, Level: 7},
	} {
		n := Node{Name: "host-01", Report: report}
		if got := strings.Join(n.Compose().Status.DeclaredFeatures, " "); got != want {
			t.Errorf("level %d: got %q, want %q", report.Level, got, want)
		}
	}
}
