package cgroup

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/containerd/containerd/v2/pkg/cap"
)

// OOMFloor is the lowest oom_score_adj that containers can have. Without CAP_SYS_RESOURCE a process cannot go below its inherited score.
type OOMFloor struct {
	once   sync.Once
	lowest int
	warned sync.Once
}

const oomScoreMin = -1000

// Clamp raises a score to the lowest that is allowed. It logs this once.
func (f *OOMFloor) Clamp(score int, log *slog.Logger) int {
	f.once.Do(func() { f.lowest = lowestOOMScore() })
	if score >= f.lowest {
		return score
	}
	f.warned.Do(func() {
		log.Warn("picketd cannot lower oom_score_adj without CAP_SYS_RESOURCE; containers keep a higher score", "lowest", f.lowest, "wanted", score)
	})
	return f.lowest
}

// lowestOOMScore returns the lowest score that this process may set. containerd, also a service of this host, is assumed to be alike.
func lowestOOMScore() int {
	if have, err := cap.Current(); err == nil && slices.Contains(have, "CAP_SYS_RESOURCE") {
		return oomScoreMin
	}
	data, _ := os.ReadFile("/proc/self/oom_score_adj")
	score, _ := strconv.Atoi(strings.TrimSpace(string(data))) // unreadable: 0
	return score
}

// OOMKills returns how many processes the kernel has killed in a container because memory ran out. On cgroup v2 it returns the number
// for the whole pod, because the container's cgroup may be gone.
func (c Host) OOMKills(podUID, key string) int {
	pod := c.Parent(podUID)
	path := filepath.Join(cgroupRoot, "memory", pod, key, "memory.oom_control")
	if c.Unified {
		path = filepath.Join(cgroupRoot, c.podDir(pod), "memory.events")
	}
	data, _ := os.ReadFile(path) // unreadable: only containerd reports kills
	for line := range strings.Lines(string(data)) {
		if count, ok := strings.CutPrefix(line, "oom_kill "); ok {
			n, _ := strconv.Atoi(strings.TrimSpace(count)) // the kernel writes numbers
			return n
		}
	}
	return 0
}

// RestoreOOMGroup makes the kernel kill all processes of a container together again, and reports whether it had to. systemd resets
// memory.oom.group when it reloads, and only versions from 253 on can be told not to.
func (c Host) RestoreOOMGroup(podUID, key string) (restored bool) {
	if !c.Systemd {
		return false
	}
	path := filepath.Join(cgroupRoot, c.containerDir(c.Parent(podUID), key), "memory.oom.group")
	value, _ := os.ReadFile(path) // missing if the container does not run
	return string(value) == "0\n" && os.WriteFile(path, []byte("1"), 0) == nil
}
