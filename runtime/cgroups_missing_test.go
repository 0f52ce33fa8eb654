//go:build realhost

package runtime_test

import (
	"context"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/internal/cgroup"
)

// On a host with cgroup v2 that has no controllers for limits, as in a container that was given none, pods run without limits.
func TestMissingControllers(t *testing.T) {
	if !withoutControllers(t) {
		return
	}
	h := newHost(t)
	p := h.newPod()
	limits := runtime.Resources{CPUShares: 512, CPUQuota: 50000, CPUPeriod: 100000, MemoryLimit: 64 << 20}
	p.Resources = &limits
	s, err := h.SetUpPod(t.Context(), p)
	if err != nil || !slices.Equal(s.MissingControllers, []string{"cpu", "memory", "hugetlb"}) {
		t.Errorf("%+v, %v", s, err)
	}
	c := h.shell(p, "web", "cat /proc/self/cgroup; echo runs")
	c.Resources = limits
	if got := h.output(c); !strings.HasSuffix(got, "0::/\nruns\n") {
		t.Errorf("%q", got)
	}
	if err := h.TearDownPod(t.Context(), p); err != nil {
		t.Error(err)
	}
	run(t, "umount", h.config.RunDir+"/pods")
}

// undelegated makes its cgroup the root of cgroups v2, and keeps the tests from a systemd that would make them elsewhere.
const undelegated = `set -e
mount -t tmpfs tmpfs /sys/fs/cgroup # the kernel mounts no hierarchy on itself
mount -t cgroup2 cgroup2 /sys/fs/cgroup
[ ! -e /run/systemd ] || mount -t tmpfs tmpfs /run/systemd
exec "$0" "$@"`

// withoutControllers runs the calling test again where cgroups are v2 and have no controllers, and is true there.
func withoutControllers(t *testing.T) bool {
	t.Helper()
	if os.Getenv(envInside) != "" {
		return inside(t)
	}
	root := t.TempDir()
	run(t, "mount", "-t", "cgroup2", "cgroup2", root)
	defer run(t, "umount", root)
	parent := root + "/picket-test" // hands no controller on
	if err := os.MkdirAll(parent+"/host", 0o755); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := cgroup.Remove(context.Background(), parent); err != nil {
			t.Error(err)
		}
	}()
	host, err := os.Open(parent + "/host")
	if err != nil {
		t.Fatal(err)
	}
	defer host.Close()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", undelegated, os.Args[0])
	cmd.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(host.Fd()), Unshareflags: syscall.CLONE_NEWCGROUP}
	return insideBy(t, cmd)
}
