package pod

import (
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"

	corev1 "k8s.io/api/core/v1"
)

func TestDeletedVolumes(t *testing.T) {
	pod := testPod("plain", "memory", "subpath")
	pod.Spec.Volumes = []corev1.Volume{
		volume("memory", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}), configVolume("conf"),
	}
	pod.Spec.Containers[1].VolumeMounts = []corev1.VolumeMount{{Name: "memory"}}
	pod.Spec.Containers[2].VolumeMounts = []corev1.VolumeMount{{Name: "conf", SubPath: "key"}}
	const dir = "/var/lib/picket/pods/" + testUID
	for _, test := range []struct {
		container, source string
		want              bool
	}{
		{"plain", dir + "/volumes/conf", false},
		{"plain", dir + "/volumes/conf//deleted", true},
		{"plain", "/var/lib/picket/volumes/" + testUID + "/key/0//deleted", true},
		{"plain", "/srv/host-path//deleted", false},
		{"plain", dir + "/etc-hosts//deleted", false},
		{"memory", dir + "/etc-hosts//deleted", true},
		{"subpath", dir + "/containers/subpath/0//deleted", true},
		{"subpath", dir + "/volumes/conf/..2026_01_02_15_04_05.1/key//deleted", false},
	} {
		mounts, err := mountinfo.GetMountsFromReader(strings.NewReader("700 650 254:1 "+test.source+" /inside rw - ext4 /dev/vda1 rw\n"), nil)
		if err != nil {
			t.Fatal(err)
		}
		got := hasDeletedVolume(pod, test.container, mounts)
		expect(t, test.container+" "+test.source, got, test.want)
	}
}
