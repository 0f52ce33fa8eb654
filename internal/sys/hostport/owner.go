package hostport

import (
	"errors"
	"io/fs"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
)

// MayBelongToPod reports whether a process of a pod has the listener open, or whether that cannot be found out. It reads the cgroup of
// every process.
func (l Listener) MayBelongToPod(podUID string) bool {
	processes, err := procfs.AllProcs()
	if err != nil {
		return true
	}
	isOfPod := func(c procfs.Cgroup) bool { // systemd's slices have underscores in place of dashes
		return strings.Contains(strings.ReplaceAll(c.Path, "_", "-"), podUID)
	}
	for _, p := range processes {
		cgroups, _ := p.Cgroups() // fails if the process has exited
		if !slices.ContainsFunc(cgroups, isOfPod) {
			continue
		}
		files, err := p.FileDescriptorTargets()
		if errors.Is(err, fs.ErrPermission) || slices.Contains(files, "socket:["+l.Inode+"]") {
			return true
		}
	}
	return false
}
