package shim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"

	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/runtime/internal/containerd"
)

// Exits deletes the tasks of containers that have exited, and keeps their exit status in place of containerd, which forgets it with the
// task.
//
// A shim holds the pipes of a container's output open until the task is deleted. Only then does the logger see the end of the output,
// write a last line that has no newline, and exit. The shim exits with its last task.
type Exits struct {
	Tasks *Tasks
	Dir   string // has one file for each deleted task
}

// Exit is the exit status of a deleted task.
type Exit struct {
	Code int32     `json:"code"`
	At   time.Time `json:"at"`
	// Boot is the kernel's boot ID. An exit status lasts as long as its task would have: until the host reboots.
	Boot string `json:"boot"`
}

var bootID = sync.OnceValue(func() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, the reboot still empties Dir if that is in memory
	return strings.TrimSpace(string(id))
})

func (e Exits) statusPath(key string) string { return filepath.Join(e.Dir, key) }

// Get returns the exit status of a container whose task Collect has deleted, or is deleting.
func (e Exits) Get(key string) (exit Exit, ok bool) {
	data, err := os.ReadFile(e.statusPath(key))
	if err == nil {
		err = json.Unmarshal(data, &exit)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		e.Tasks.log.Warn("cannot read a container's exit status", "container", key, "error", err)
	}
	return exit, err == nil && exit.Boot == bootID()
}

// Forget removes the exit status of a container whose task is gone.
func (e Exits) Forget(key string) error {
	if err := os.Remove(e.statusPath(key)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot remove the container's exit status: %w", err)
	}
	return nil
}

// Collect saves the exit status of a task that has exited, then deletes the task. When it returns nil, the logger has exited. Any other
// task is left as it is. If ctx ends first, the deletion continues in the background.
func (e Exits) Collect(ctx context.Context, podUID, key string) error {
	done := make(chan error, 1)
	go func() { done <- e.saveAndDelete(ctx, podUID, key) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("cannot delete the container's task: %w", ctx.Err())
	}
}

func (e Exits) saveAndDelete(ctx context.Context, podUID, key string) error {
	defer e.Tasks.lockPod(podUID)() // from the check on: a container that was never started may be created again with the same key
	if _, saved := e.Get(key); !saved {
		response, err := e.Tasks.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: key})
		switch err = e.Tasks.client.MapError(err); {
		case errors.Is(err, containerd.ErrNotFound):
			return nil
		case err != nil:
			return fmt.Errorf("cannot look up the container's task: %w", err)
		case response.Process.Status == task.Status_UNKNOWN:
			return fmt.Errorf("the container's shim does not answer: %w", containerd.ErrUnavailable)
		case response.Process.Status != task.Status_STOPPED:
			return nil
		}
		if err := e.save(key, response.Process); err != nil {
			return fmt.Errorf("cannot save the container's exit status: %w", err)
		}
	}
	if err := e.Tasks.deleteExited(ctx, key); !errors.Is(err, containerd.ErrNotFound) {
		return err
	}
	return nil
}

func (e Exits) save(key string, p *task.Process) error {
	exit := Exit{Code: int32(p.ExitStatus), Boot: bootID()}
	if p.ExitedAt != nil {
		exit.At = p.ExitedAt.AsTime()
	}
	data, err := json.Marshal(exit)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(e.Dir, 0o700); err != nil {
		return err
	}
	return file.ReplaceState(e.statusPath(key), data, false)
}
