package runtime

import (
	"context"
	"time"
)

const (
	// taskDeletionDelay is the time from a container's exit to the deletion of its task. The next attempt, or the container after an init
	// container, is created meanwhile, so it does not wait for the deletion and reuses the pod's shim.
	taskDeletionDelay = 250 * time.Millisecond
	// taskDeletionDelayMax bounds the time between two tries to delete a task.
	taskDeletionDelayMax = time.Minute
	// flushTimeout bounds FlushLog. A logger takes two seconds at most, unless its disk or its shim hangs.
	flushTimeout = 10 * time.Second
)

// FlushLog waits until the log of a container that has exited is complete, including a last line without a newline. Without this call
// the log is complete shortly after the exit. It does nothing for a container that has not exited or does not exist.
func (r *Runtime) FlushLog(ctx context.Context, id string) error {
	return r.monitor.deleteExitedTask(ctx, containerKey(id))
}

// deleteExitedTask deletes the task of a container if it has exited.
func (m *monitor) deleteExitedTask(ctx context.Context, key string) error {
	c := m.cache.get(key)
	if c.podUID == "" {
		return nil // it was removed
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	return m.exits.Collect(ctx, c.podUID, key)
}

// scheduleTaskDeletion deletes the task of an exited container in the background. It retries until ctx, the context of the containerd
// session, is done. The next session finds the task again.
func (m *monitor) scheduleTaskDeletion(ctx context.Context, key string) {
	m.background.Go(func() {
		for delay := taskDeletionDelay; ; delay = min(4*delay, taskDeletionDelayMax) {
			select {
			case <-ctx.Done():
				return
			case <-time.After(delay):
			}
			err := m.deleteExitedTask(ctx, key)
			if err == nil || ctx.Err() != nil {
				return
			}
			m.log.Warn("the log of an exited container may lack its last line; trying again", "container", key, "error", err)
		}
	})
}
