//go:build realhost

package runtime_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// configure changes containerd's configuration, in which plugins are disabled by their names, adds to it and starts containerd anew.
func configure(t *testing.T, c *runtimetest.Containerd, from, to, more string) {
	t.Helper()
	file := filepath.Join(c.Dir, "config.toml")
	old, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	text := regexp.MustCompile(from).ReplaceAllString(string(old), to)
	if err := os.WriteFile(file, []byte(text+strings.ReplaceAll(more, "DIR", c.Dir)), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := c.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// criWithNative is a CRI plugin that keeps to containerd's own directory, and is configured as it is not by default.
const criWithNative = `
[plugins."io.containerd.grpc.v1.cri"]
  enable_selinux = true
[plugins."io.containerd.grpc.v1.cri".containerd]
  snapshotter = "native"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "DIR/cni"
  conf_dir = "DIR/cni"
`

// snapshotterOf is what containerd's record of a container says.
func (h *host) snapshotterOf(c runtime.ContainerConfig) string {
	h.t.Helper()
	record, err := h.client().ContainerService().Get(h.t.Context(), c.ID)
	if err != nil {
		h.t.Fatal(err)
	}
	return record.Snapshotter
}

// New containers are made with the snapshotter that containerd is configured with for a kubelet. Those that are there keep theirs: they run
// on, are measured, and leave nothing behind.
func TestSnapshotterFollowsContainerd(t *testing.T) {
	h := newHostOn(t, runtimetest.StartContainerd(t))
	if all, err := h.ConfinesAll(t.Context()); all || err != nil {
		t.Errorf("without a CRI plugin all containers get an SELinux label: %v", err)
	}
	p := h.newPod()
	before, after := h.shell(p, "before", "echo hello >/file; sleep 1000"), h.shell(p, "after", "sleep 1000")
	h.start(before)
	pid, news := h.status(before.ID).Pid, h.watch()
	configure(t, h.containerd, `"[^"]*(cri|nri|podsandbox)[^"]*", `, "", criWithNative)
	news.expect(runtime.EventConnected, "")
	if _, err := h.EnsureImage(t.Context(), runtime.ImageRequest{Ref: busybox, Policy: runtime.PullNever}); err != nil {
		t.Fatal(err)
	}
	h.start(after)
	if was, is := h.snapshotterOf(before), h.snapshotterOf(after); was != "overlayfs" || is != "native" {
		t.Errorf("the first container has snapshotter %s, the second %s", was, is)
	}
	if s := h.status(before.ID); s.State != runtime.ContainerRunning || s.Pid != pid {
		t.Errorf("the first container is %s, process %d, not %d", s.State, s.Pid, pid)
	}
	if used, err := h.LayerUsage(t.Context(), before.ID); used == 0 || err != nil {
		t.Errorf("the first container has written %d bytes: %v", used, err)
	}
	for c, name := range map[*runtime.ContainerConfig]string{&before: "overlayfs", &after: "native"} {
		h.remove(c.ID)
		if _, err := h.client().SnapshotService(name).Stat(t.Context(), c.ID); !errdefs.IsNotFound(err) {
			t.Errorf("%s: its file system is still there: %v", c.Name, err)
		}
	}
	if all, err := h.ConfinesAll(t.Context()); !all || err != nil {
		t.Errorf("enable_selinux is not followed: %v", err)
	}
	if dir, err := h.ImageStore(t.Context()); !strings.HasPrefix(dir, h.containerd.Dir+"/root/") {
		t.Errorf("images are kept in %s: %v", dir, err)
	}
}

// A snapshotter that containerd leaves out is not chosen, and named with containerd's reason when it is asked for. A container that was made
// with it can be removed.
func TestSnapshotterThatDoesNotWork(t *testing.T) {
	h := newHostOn(t, runtimetest.StartContainerd(t))
	p := h.newPod()
	before := h.shell(p, "before", "sleep 1000")
	h.start(before)
	news := h.watch()
	configure(t, h.containerd, "snapshotter.v1.devmapper", "snapshotter.v1.overlayfs", "")
	news.expect(runtime.EventConnected, "")
	if name, err := h.config.UsedSnapshotter(t.Context()); name != "native" || err != nil {
		t.Errorf("snapshotter %q is used: %v", name, err)
	}
	h.remove(before.ID)

	h.config.Snapshotter = "devmapper"
	h.reopen()
	_, err := h.EnsureImage(t.Context(), runtime.ImageRequest{Ref: busybox, Policy: runtime.PullNever})
	const says = `runtime.snapshotter: containerd cannot use "devmapper" on this host: set it to one of native, or leave it empty; containerd could not load devmapper (devmapper not configured`
	if err == nil || !strings.HasPrefix(err.Error(), says) {
		t.Errorf("got %v", err)
	}

	// What containerd finds out only when it is to work is told too, not that there is no image.
	h.config.Snapshotter = ""
	h.reopen()
	if err := os.RemoveAll(h.containerd.Dir + "/root/io.containerd.snapshotter.v1.native/snapshots"); err != nil {
		t.Fatal(err)
	}
	_, err = h.EnsureImage(t.Context(), runtime.ImageRequest{Ref: busybox, Policy: runtime.PullNever})
	want(t, err, runtime.ErrImageNeverPull)
	if !strings.Contains(err.Error(), "this host's copy cannot be used: cannot unpack with snapshotter native: ") {
		t.Errorf("got %v", err)
	}

	h.config.Address = filepath.Join(h.dir, "none.sock")
	_, err = h.config.UsedSnapshotter(t.Context())
	want(t, err, runtime.ErrUnavailable)
}
