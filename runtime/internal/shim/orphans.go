package shim

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// KillOrphans kills all of picket's shims and their children, without containerd.
func (t *Tasks) KillOrphans() error {
	processes, err := procfs.AllProcs()
	if err != nil {
		return fmt.Errorf("cannot list processes: %w", err)
	}
	shims := map[int]bool{}
	for _, p := range processes {
		args, _ := p.CmdLine() // empty if the process has just exited
		ours := hasFlag(args, "-namespace", t.client.Config.Namespace) && hasFlag(args, "-address", t.client.Config.Address)
		if ours && strings.HasPrefix(filepath.Base(args[0]), "containerd-shim") {
			shims[p.PID] = true
		}
	}
	for _, p := range processes {
		if stat, err := p.Stat(); err == nil && shims[stat.PPID] {
			_ = unix.Kill(p.PID, unix.SIGKILL) // fails only if the process has exited
		}
	}
	for pid := range shims {
		_ = unix.Kill(pid, unix.SIGKILL)
	}
	return nil
}

func hasFlag(args []string, flag, value string) bool {
	i := slices.Index(args, flag)
	return i >= 0 && i+1 < len(args) && args[i+1] == value
}
