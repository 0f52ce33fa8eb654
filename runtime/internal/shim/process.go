package shim

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/prometheus/procfs"
)

// proc is the state of a process from /proc/<pid>/stat.
type proc struct {
	alive  bool // neither a zombie nor about to be one
	parent int
}

// pfExiting is the kernel's PF_EXITING. A process has it before its files are closed, which is when its children may notice the exit.
const pfExiting = 0x4

func procStat(pid int) proc {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return proc{}
	}
	stat, err := p.Stat()
	if err != nil {
		return proc{}
	}
	return proc{alive: stat.State != "Z" && stat.State != "X" && stat.Flags&pfExiting == 0, parent: stat.PPID}
}

// processesNear lists all processes, those with the nearest IDs first. Related processes start close together, so a search for them ends
// early. The list of a process's children would be shorter, but only some kernels have it.
func processesNear(pid int) ([]int, error) {
	all, err := procfs.AllProcs()
	if err != nil {
		return nil, fmt.Errorf("cannot list the processes: %w", err)
	}

	pids := make([]int, len(all))
	for i, p := range all {
		pids[i] = p.PID
	}

	distance := func(other int) int { return max(other-pid, pid-other) }
	slices.SortFunc(pids, func(a, b int) int { return cmp.Compare(distance(a), distance(b)) })
	return pids, nil
}

// mayHaveChildren reports whether a process has a child, or whether that is unknown.
func mayHaveChildren(pid int) bool {
	pids, err := processesNear(pid)
	return err != nil || slices.ContainsFunc(pids, func(other int) bool { return procStat(other).parent == pid })
}
