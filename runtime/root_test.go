//go:build realhost

package runtime

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/runtime/internal/containerd"
	"github.com/picketd/picket/runtime/internal/image"
	"github.com/picketd/picket/runtime/internal/namespace"
)

// What belongs to the pod gets the label of its containers' files, what is the host's keeps its own. Without SELinux, or where containerd is
// not configured for it and nobody asks, nothing has a label.
func TestSELinuxInTheSpec(t *testing.T) {
	kernel, without := t.TempDir(), t.TempDir()
	if err := os.WriteFile(kernel+"/enforce", []byte("1"), 0o600); err != nil {
		t.Fatal(err)
	}
	const files = "system_u:object_r:container_file_t:s0:c1,c2"
	asked := Security{AppArmorProfile: unconfined, SELinux: &SELinux{Level: "s0:c1,c2"}}
	for name, test := range map[string]struct {
		kernel string
		all    bool
		Security
		process, files string
	}{
		"asked for":             {kernel, false, asked, "system_u:system_r:container_t:s0:c1,c2", files},
		"asked for, no SELinux": {without, true, asked, "", ""},
		"not asked for":         {kernel, false, Security{AppArmorProfile: unconfined}, "", ""},
		"for all":               {kernel, true, Security{AppArmorProfile: unconfined}, "system_u:system_r:container_t:" + podLevel("1"), "system_u:object_r:container_file_t:" + podLevel("1")},
	} {
		dir := t.TempDir()
		own, host := dir+"/own/deep", dir+"/host"
		for _, d := range []string{own, host} {
			if err := os.MkdirAll(d, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		client, err := containerd.New(containerd.Config{Address: dir + "/none", Namespace: "picket-test"})
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		r := &specBuilder{cfg: Config{DataDir: dir}, client: client, namespaces: namespace.NewDir(dir + "/run")}
		r.selinux = selinuxHost{test.kernel, func(context.Context) (bool, error) { return test.all, nil }}
		t.Cleanup(func() { _ = errors.Join(r.namespaces.Remove("1"), namespace.Unmount(r.namespaces.Path)) })
		c := ContainerConfig{Pod: PodConfig{UID: "1", HostNetwork: true}, Command: []string{"true"}, Security: test.Security, Mounts: []Mount{
			{Source: filepath.Dir(own), Destination: "/own", Relabel: true}, {Source: host, Destination: "/host"},
		}}
		if err := r.namespaces.Create(namespace.Pod{UID: "1", HostNetwork: true}); err != nil {
			t.Fatal(err)
		}
		s, err := r.containerSpec(t.Context(), "1-web-0", c, &image.Unpacked{})
		if err != nil {
			t.Fatal(err)
		}
		if s.Process.SelinuxLabel != test.process || s.Linux.MountLabel != test.files {
			t.Errorf("%s: process %q, files %q", name, s.Process.SelinuxLabel, s.Linux.MountLabel)
		}
		shm := r.namespaces.Paths("1").Shm
		for path, want := range map[string]string{own: test.files, shm: test.files, host: ""} {
			if got := labelOf(path); got != want {
				t.Errorf("%s: %s has label %q, want %q", name, path, got, want)
			}
		}
	}
}

func labelOf(path string) string {
	label := make([]byte, 100)
	n, err := unix.Lgetxattr(path, "security.selinux", label)
	if err != nil {
		return ""
	}
	return strings.TrimRight(string(label[:n]), "\x00")
}
