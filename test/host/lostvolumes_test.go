//go:build realhost

package host

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/runtime/runtimetest"
)

// After DataDir was emptied, a pod whose volumes were deleted is replaced, a pod without volumes keeps running, and both can be deleted.
func TestRealVolumesOfAnEmptiedDataDir(t *testing.T) {
	h := newObserverHost(t)
	ds := observer(":")
	spec := &ds.Spec.Template.Spec
	addVolume(spec, corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}, corev1.VolumeMount{MountPath: "/cache"})
	addVolume(spec, corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}, corev1.VolumeMount{MountPath: "/sub", SubPath: "a/b"})
	addVolume(spec, corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: "Memory"}}, corev1.VolumeMount{MountPath: "/memory", SubPath: "a"})
	addVolume(spec, corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: "busybox:1"}}, corev1.VolumeMount{MountPath: "/image"})
	addVolume(spec, configMapVolume("conf"), corev1.VolumeMount{MountPath: "/conf"})
	addVolume(spec, configMapVolume("conf"), corev1.VolumeMount{MountPath: "/key", SubPath: "key"})
	apply := func() {
		h.setConfigMap("conf", "value")
		h.apply(ds)
		h.apply(busyDaemon("plain", "busybox:1", ""))
	}
	var plain int
	working := func() bool {
		var with, without []int
		for _, pid := range h.pids() {
			root := fmt.Sprintf("/proc/%d/root/", pid)
			_, err := os.Stat(root + "conf/key")
			for _, dir := range []string{"cache", "sub", "memory"} {
				if err == nil {
					err = os.WriteFile(root+dir+"/file", nil, 0o644)
				}
			}
			if err == nil {
				with = append(with, pid)
			} else {
				without = append(without, pid)
			}
		}
		if len(with) != 1 || len(without) != 1 {
			return false
		}
		plain = without[0]
		return true
	}
	apply()
	h.eventually("both pods run", working)
	before := plain

	h.stop()
	_ = exec.Command("find", h.cfg.DataDir, "-mindepth", "1", "-delete").Run() // mount points cannot be deleted
	h.start()
	h.client = h.clientset()
	apply()
	h.eventually("the volumes work again", working)
	if plain != before {
		t.Error("the pod without volumes was restarted")
	}

	for _, name := range []string{ds.Name, "plain"} {
		h.must(h.client.AppsV1().DaemonSets("default").Delete(t.Context(), name, metav1.DeleteOptions{}))
	}
	h.eventually("nothing is left of the pods", func() bool {
		left, err := filepath.Glob(filepath.Join(h.dataPath("pods"), "*"))
		return err == nil && len(left)+len(h.containerIDs())+len(runtimetest.Mounts(h.cfg.DataDir)) == 0
	})
}
