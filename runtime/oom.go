package runtime

import (
	"context"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/v2/core/containers"
	"golang.org/x/sys/unix"
)

// containerd misses some out-of-memory kills. It watches for them only once it has started a process, which is some ten milliseconds after
// shim.Tasks.Release has let the process run. On cgroup v2 it also misses them once systemd has removed the container's cgroup, which
// happens when the last process exits. The kernel's counter reveals the missed kills.

// exitKilled is the exit code of a process that SIGKILL ended.
const exitKilled = 128 + uint32(unix.SIGKILL)

// resetOOMBaseline records the current number of OOM kills, so that earlier kills are not reported for this container.
func (m *monitor) resetOOMBaseline(key string) {
	m.cache.setOOMBaseline(key, m.cgroups.OOMKills(m.cache.get(key).podUID, key), false)
}

// reportMissedOOM reports a kill that only the kernel's counter shows, for a container that has exited with a code.
func (m *monitor) reportMissedOOM(ctx context.Context, key string, code uint32, at time.Time) {
	if c := m.cache.get(key); code == exitKilled && !c.oomKilled && m.cgroups.OOMKills(c.podUID, key) > c.oomBaseline {
		m.reportOOM(ctx, key, at)
	}
}

// reportOOM publishes and records an out-of-memory kill in a container.
func (m *monitor) reportOOM(ctx context.Context, key string, at time.Time) {
	c := m.cache.get(key)
	if c.isReaper {
		return
	}
	m.cache.setOOMBaseline(key, m.cgroups.OOMKills(c.podUID, key), m.cgroups.Unified)
	m.cache.update(key, func(c *cachedContainer) { c.oomKilled = true }) // before the event: subscribers read the container's status
	m.hub.publish(Event{Kind: EventOOM, ContainerID: c.id, PodUID: c.podUID, At: at})
	if c.oomKilled {
		return // it is recorded already
	}
	// A label on the container records it for later agents, even if this agent is just stopping.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), m.pulse)
	defer cancel()
	_, err := m.client.ContainerService().Update(ctx, containers.Container{ID: key, Labels: map[string]string{labelOOM: "true"}}, "labels."+labelOOM)
	if err != nil {
		m.log.Warn("cannot record an out-of-memory kill", "container", key, "error", err)
	}
}

// keepOOMGroups restores the containers' memory.oom.group until ctx is done. Without it, the kernel kills only one process, and the
// container continues without that process.
func (m *monitor) keepOOMGroups(ctx context.Context) {
	tick := time.NewTicker(m.pulse)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		for _, key := range m.cache.keys() {
			m.restoreOOMGroup(key)
		}
	}
}

func (m *monitor) restoreOOMGroup(key string) (restored bool) {
	c := m.cache.get(key)
	return !c.isReaper && m.cgroups.RestoreOOMGroup(c.podUID, key)
}

// completeOOMKill kills the other processes of a container if the kernel has killed one before keepOOMGroups noticed a reload.
func (m *monitor) completeOOMKill(ctx context.Context, key string) {
	if !m.restoreOOMGroup(key) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, m.pulse)
	defer cancel()
	if _, err := m.client.TaskService().Kill(ctx, &tasks.KillRequest{ContainerID: key, Signal: uint32(unix.SIGKILL), All: true}); err != nil {
		m.log.Debug("cannot kill a container that has run out of memory; it may have exited", "container", key, "error", err)
	}
}
