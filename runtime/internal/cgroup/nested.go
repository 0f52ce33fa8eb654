package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// initCgroup gets the processes of a container's root cgroup. Docker in Docker uses the same name.
	initCgroup = "init"
	// vacatePasses bounds the race with processes that fork while they are moved.
	vacatePasses = 20
)

// vacateRoot lets pods have cgroups on a host that is itself a container without systemd, with cgroup v2. Only the machine's own root
// cgroup may have both processes and children with controllers, so the container's processes move to a child. Their limits stay.
func vacateRoot(root string) error {
	kind, err := os.ReadFile(filepath.Join(root, "cgroup.type"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the machine's root
	}
	if strings.TrimSpace(string(kind)) == "domain threaded" { // controllers were enabled too early, and no child can have processes
		for _, controller := range []string{"-cpu", "-cpuset", "-pids"} {
			_ = os.WriteFile(filepath.Join(root, "cgroup.subtree_control"), []byte(controller), 0) // the kernel may lack it
		}
	}
	for range vacatePasses {
		list, err := os.ReadFile(filepath.Join(root, "cgroup.procs"))
		if err != nil || len(list) == 0 {
			return err
		}
		if err := os.MkdirAll(filepath.Join(root, initCgroup), 0o755); err != nil {
			return err
		}
		for pid := range strings.FieldsSeq(string(list)) {
			if err := os.WriteFile(filepath.Join(root, initCgroup, "cgroup.procs"), []byte(pid), 0); err != nil && !errors.Is(err, unix.ESRCH) {
				return err
			}
		}
	}
	return fmt.Errorf("%s still has processes", root)
}
