//go:build realhost

package runtime_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/runtime"
)

// What a runtime does with the flags depends on its version, so make fleet-test repeats this test with a recent runc.
func TestMountsKeepTheFlagsOfTheHost(t *testing.T) {
	h := newHost(t)
	p := h.newPod()
	p.HostIPC = false
	h.setUp(p)
	t.Cleanup(func() { _ = unix.Unmount(h.podsDir(), unix.MNT_DETACH) }) // with the pod's namespaces

	mountOnHost := func(name string, flags uintptr) string {
		dir := filepath.Join(h.dir, name)
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=1m"); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
		if err := unix.Mount("", dir, "", unix.MS_REMOUNT|unix.MS_BIND|flags, ""); err != nil { // the file system itself stays writable
			t.Fatal(err)
		}
		return dir
	}
	readOnly := mountOnHost("read-only", unix.MS_RDONLY)
	hardened := mountOnHost("hardened", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC)

	for i, test := range []struct {
		name  string
		mount runtime.Mount
		want  string
	}{
		{"a read-only mount", runtime.Mount{Source: readOnly}, "ro"},
		{"a read-only mount with an option", runtime.Mount{Source: readOnly, Options: []string{"noexec"}}, "ro,noexec"},
		{"a hardened mount", runtime.Mount{Source: hardened}, "rw,nosuid,nodev,noexec"},
		{"a hardened mount, read-only", runtime.Mount{Source: hardened, ReadOnly: true}, "ro,nosuid,nodev,noexec"},
		{"the script of a ConfigMap on a hardened /var", runtime.Mount{Source: hardened, ReadOnly: true, Relabel: true}, "ro"},
	} {
		c := h.shell(p, fmt.Sprint("c", i), "grep -e ' /v ' -e ' /dev/shm ' /proc/self/mountinfo | cut -d' ' -f6")
		test.mount.Destination = "/v"
		c.Mounts = []runtime.Mount{test.mount}

		want := "rw,nosuid,nodev,noexec,relatime\n" + test.want + ",relatime\n"
		if got := h.output(c); got != want {
			t.Errorf("%s: /dev/shm and the volume have the flags %q, want %q", test.name, got, want)
		}
	}
}
