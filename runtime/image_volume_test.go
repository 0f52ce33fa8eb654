//go:build realhost

package runtime_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/google/uuid"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// What a pod has mounted of an image is found when nothing else of the pod is known any more, as after the loss of power, and let go.
func TestImageOfALostPod(t *testing.T) {
	h := newHost(t)
	h.watch()
	uid, dir := uuid.NewString(), filepath.Join(h.dir, "volume")
	if err := h.MountImage(t.Context(), uid, busybox, dir); err != nil {
		t.Fatal(err)
	}
	_, err := os.Stat(filepath.Join(dir, "bin", "sh"))
	if gone := mount.UnmountAll(dir, 0); err != nil || gone != nil {
		t.Fatal(err, gone)
	}
	held := func() int {
		t.Helper()
		leases, err := h.client().LeasesService().List(t.Context(), "id==picket-volumes-"+uid)
		if err != nil {
			t.Fatal(err)
		}
		return len(leases)
	}
	h.reopen()
	h.watch()
	if uids := must(h.PodUIDs(t.Context())); held() != 1 || !slices.Contains(uids, uid) {
		t.Errorf("%d leases of %s; pods of which something is left: %v", held(), uid, uids)
	}
	if err := h.TearDownPod(t.Context(), runtime.PodConfig{UID: uid}); err != nil {
		t.Fatal(err)
	}
	if uids := must(h.PodUIDs(t.Context())); held() != 0 || slices.Contains(uids, uid) {
		t.Errorf("afterwards: %d leases; pods: %v", held(), uids)
	}
}

// An image is mounted once, also where a symbolic link leads to the agent's directory.
func TestImageIsMountedOnce(t *testing.T) {
	h := newHost(t)
	uid, data, link := uuid.NewString(), filepath.Join(h.dir, "disk"), filepath.Join(h.dir, "link")
	if err := errors.Join(os.Mkdir(data, 0o755), os.Symlink(data, link)); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := h.MountImage(t.Context(), uid, busybox, filepath.Join(link, "volume")); err != nil {
			t.Fatal(err)
		}
	}
	mounts := runtimetest.Mounts(data)
	if err := mount.UnmountAll(filepath.Join(data, "volume"), 0); err != nil || len(mounts) != 1 {
		t.Errorf("mounts %q, %v", mounts, err)
	}
	if err := h.TearDownPod(t.Context(), runtime.PodConfig{UID: uid}); err != nil {
		t.Error(err)
	}
}
