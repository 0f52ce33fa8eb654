// Package shim creates, starts, signals and deletes the tasks in the pods' shims. It kills hung shims, and cleans up after a killed
// containerd or shim. It has no knowledge of container specs.
package shim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/moby/locker"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/runtime/internal/containerd"
)

// ErrStart means that runc could not create or start a process.
var ErrStart = errors.New("process could not be started")

// shimGone is part of containerd's error for a call to a shim that has exited.
const shimGone = "ttrpc: closed"

const (
	// uninterruptedTimeout bounds calls that must not be interrupted (Uninterrupted).
	uninterruptedTimeout = time.Minute
	// commandTimeout bounds the time to kill a command, and for a shim to notice an exit.
	commandTimeout = 10 * time.Second
	// createTries bounds the tries to create a task while the pod's shim may be exiting, createPause is the time between them.
	createTries = 3
	createPause = 20 * time.Millisecond
	// rollbackTimeout is how long containerd may take to undo the creation of a task whose agent was killed meanwhile.
	rollbackTimeout = 10 * time.Second
)

// Tasks are the tasks of a containerd, by their containers' keys. It is safe for concurrent use.
type Tasks struct {
	client *containerd.Client
	log    *slog.Logger
	pods   *locker.Locker // containerd cannot create or delete two tasks at the same time in one shim
}

// NewTasks returns the tasks in the client's namespace.
func NewTasks(client *containerd.Client) *Tasks {
	return &Tasks{client: client, log: client.Config.Log, pods: locker.New()}
}

func (t *Tasks) lockPod(podUID string) (unlock func()) {
	t.pods.Lock(podUID)
	return func() { _ = t.pods.Unlock(podUID) } // it is locked
}

// Create creates a task in the pod's shim. It returns ErrStart if runc could not create the process.
func (t *Tasks) Create(ctx context.Context, podUID string, request *tasks.CreateTaskRequest) error {
	defer t.lockPod(podUID)()
	began := time.Now()
	for try := 1; ; try++ {
		err := t.createOnce(ctx, podUID, request)
		if err == nil {
			return nil
		}
		if err = t.client.MapError(err); errors.Is(err, containerd.ErrUnavailable) || ctx.Err() != nil {
			return fmt.Errorf("cannot create the container's task: %w", err)
		}
		switch undoing := isRollingBack(err); {
		case undoing && time.Since(began) > rollbackTimeout:
			return fmt.Errorf("cannot create the container's task: %w", err)
		case undoing:
			removeLeftover(err, request.ContainerID, time.Since(began))
		case try >= createTries || !isShimExitError(err):
			return fmt.Errorf("%w: %w", ErrStart, err)
		}
		t.log.Debug("the pod's shim was exiting; retrying", "container", request.ContainerID, "error", err)
		chans.Sleep(ctx, createPause)
	}
}

func (t *Tasks) createOnce(ctx context.Context, podUID string, request *tasks.CreateTaskRequest) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	defer time.AfterFunc(hungAfter, func() { t.killHung(podUID, false) }).Stop()
	ctx, cancel := Uninterrupted(ctx)
	defer cancel()
	_, err := t.client.TaskService().Create(ctx, request)
	return err
}

// Uninterrupted returns a context for calls that must not be interrupted: containerd passes a cancellation on to the shim, which kills runc
// in the middle of its work and forgets the process that runc created.
func Uninterrupted(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if most := time.Now().Add(uninterruptedTimeout); !ok || deadline.After(most) {
		deadline = most
	}
	return context.WithDeadline(context.WithoutCancel(ctx), deadline)
}

// Start starts a created task's process and returns its pid.
func (t *Tasks) Start(ctx context.Context, key string) (pid uint32, err error) {
	ctx, cancel := Uninterrupted(ctx)
	defer cancel()
	response, err := t.client.TaskService().Start(ctx, &tasks.StartRequest{ContainerID: key})
	return response.GetPid(), t.client.MapError(err)
}

// AwaitExit waits until the shim has recorded the exit of a task's process, for at most commandTimeout.
func (t *Tasks) AwaitExit(ctx context.Context, key string) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	_, _ = t.client.TaskService().Wait(ctx, &tasks.WaitRequest{ContainerID: key}) // the caller inspects the task afterwards
}

// IsStoppedError reports whether runc or crun rejected a command because the container's process has exited. The shim may not know yet.
func IsStoppedError(err error) bool {
	signs := []string{"cannot exec in a stopped", "cannot exec a container that has stopped", "` is not running"}
	return slices.ContainsFunc(signs, func(sign string) bool { return strings.Contains(err.Error(), sign) })
}

// Signal sends a signal to a task's first process. A shim that does not answer would block its pod for ever, because containerd waits for
// it. So a stop signal fails after signalTimeout, and SIGKILL also kills a shim that does not answer, together with its containers.
func (t *Tasks) Signal(ctx context.Context, podUID, key string, number syscall.Signal) error {
	callCtx, cancel := ctx, func() {}
	if number == syscall.SIGKILL {
		defer time.AfterFunc(hungAfter, func() { t.killHung(podUID, true) }).Stop()
	} else {
		callCtx, cancel = context.WithTimeout(ctx, signalTimeout)
	}
	defer cancel()
	_, err := t.client.TaskService().Kill(callCtx, &tasks.KillRequest{ContainerID: key, Signal: uint32(number)})
	switch {
	case IsTimeout(ctx, err):
		return errors.New("cannot signal container: its shim does not answer")
	case err != nil:
		return fmt.Errorf("cannot signal container: %w", t.client.MapError(err))
	}
	return nil
}

// Delete kills a task's processes, waits for its end and deletes it. A task that was created but never started must be killed too.
func (t *Tasks) Delete(ctx context.Context, podUID, key string) error {
	service := t.client.TaskService()
	_, err := service.Kill(ctx, &tasks.KillRequest{ContainerID: key, Signal: uint32(syscall.SIGKILL), All: true})
	if err = t.client.MapError(err); errors.Is(err, containerd.ErrUnavailable) {
		return fmt.Errorf("cannot kill container: %w", err)
	}
	// The kill may find no process, because it has exited or its shim has died; Wait and Delete detect that. If containerd was killed while
	// it created the task, the shim does not know the task: Delete then stops the shim and returns "not found".
	if _, waitErr := service.Wait(ctx, &tasks.WaitRequest{ContainerID: key}); waitErr != nil {
		waitErr = t.client.MapError(waitErr)
		if ctx.Err() != nil || errors.Is(waitErr, containerd.ErrUnavailable) {
			return fmt.Errorf("cannot wait for the container to exit: %w", waitErr)
		}
	}
	defer t.lockPod(podUID)()
	return t.deleteExited(ctx, key)
}

// deleteExited deletes a task whose process has exited, and waits for its logger. The caller holds the pod's lock.
func (t *Tasks) deleteExited(ctx context.Context, key string) error {
	ctx, cancel := Uninterrupted(ctx)
	defer cancel()
	for began := time.Now(); ; time.Sleep(shimPollInterval) {
		_, err := t.client.TaskService().Delete(ctx, &tasks.DeleteTaskRequest{ContainerID: key})
		if err == nil {
			return nil
		}
		// containerd lists the task of a dead shim until it has killed the task's processes. Then the task is not found.
		if !strings.Contains(err.Error(), shimGone) || time.Since(began) > commandTimeout {
			return fmt.Errorf("cannot delete the container's task: %w", t.client.MapError(err))
		}
	}
}

// Pid returns the pid of a task. ErrNotFound: it does not run. ErrUnavailable also when its shim does not answer.
func (t *Tasks) Pid(ctx context.Context, key string) (uint32, error) {
	response, err := t.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: key})
	if err != nil {
		return 0, fmt.Errorf("cannot look up the container's process: %w", t.client.MapError(err))
	}
	switch response.Process.Status {
	case task.Status_RUNNING:
		return response.Process.Pid, nil
	case task.Status_UNKNOWN:
		return 0, fmt.Errorf("the container's shim does not answer: %w", containerd.ErrUnavailable)
	}
	return 0, fmt.Errorf("the container is not running: %w", containerd.ErrNotFound)
}

// KillExec kills a command that was executed in a task, whatever its state, and deletes it from its shim.
func (t *Tasks) KillExec(ctx context.Context, key, id string) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	service := t.client.TaskService()
	if _, err := service.Kill(ctx, &tasks.KillRequest{ContainerID: key, ExecID: id, Signal: uint32(syscall.SIGKILL)}); err == nil {
		if _, err := service.Wait(ctx, &tasks.WaitRequest{ContainerID: key, ExecID: id}); err != nil {
			return t.client.MapError(err)
		}
	}
	_, err := service.DeleteProcess(ctx, &tasks.DeleteProcessRequest{ContainerID: key, ExecID: id})
	return t.client.MapError(err)
}

const (
	// unusedAfter is the time after which a task's left-over directory is removed if no shim has used it, abandonedAfter if one has.
	unusedAfter    = 2 * time.Second
	abandonedAfter = 7 * time.Second
)

// isRollingBack reports whether containerd is still undoing an earlier creation of the same task, whose agent was killed in the middle of
// it. Either the task's directory still exists ("mkdir .../<container>: file exists"), or it is removed while the new shim is started in
// it: then the next step, whichever it is, fails with "no such file or directory".
func isRollingBack(err error) bool {
	why, failed := startFailure(err)
	return failed && (strings.Contains(why, "file exists") || (strings.Contains(why, "no such file or directory") && !strings.Contains(why, "connect: ")))
}

// directoryFailed matches the errors of containerd 2 about a task's directory. containerd 1 puts "failed to start shim" before them.
var directoryFailed = regexp.MustCompile(`^(mkdir|chown|chmod|symlink|failed to write bundle spec: open) `)

// startFailure returns why containerd could not make a task's directory or start its shim.
func startFailure(err error) (why string, failed bool) {
	_, why, failed = strings.Cut(err.Error(), "failed to start shim: ")
	if failed {
		return why, true
	}
	return err.Error(), directoryFailed.MatchString(err.Error())
}

// removeLeftover removes a task's directory that containerd left behind and cannot clean up itself. This happens when containerd was
// killed just after it had begun to create the task, or the shim was killed while it created the process. As long as the directory
// exists, no task of that name can be created. err is containerd's error from the latest try, age the time for which the tries have
// failed. A directory that a shim has used may still be in use, so it is removed later. Nothing is removed through a mount.
func removeLeftover(err error, key string, age time.Duration) {
	why, _ := startFailure(err)
	dir, _, exists := strings.Cut(strings.TrimPrefix(why, "mkdir "), ": file exists")
	entries, readErr := os.ReadDir(dir)
	used := slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		return slices.Contains([]string{"runtime", "address", "bootstrap.json"}, e.Name()) // the last is containerd 2's
	})
	if !exists || filepath.Base(dir) != key || readErr != nil || age < unusedAfter || (used && age < abandonedAfter) {
		return
	}
	_ = unix.Unmount(filepath.Join(dir, "rootfs"), unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	for _, e := range entries {
		_ = os.Remove(filepath.Join(dir, e.Name())) // if this fails, the next try to create the task fails too
	}
	_ = os.Remove(dir)
}

// isShimExitError reports whether containerd's error comes from a shim that was just exiting. When a create coincides with the deletion of the
// pod's last task, the error is "ttrpc: closed" or "failed to start shim: ... connect: no such file or directory".
func isShimExitError(err error) bool {
	return slices.ContainsFunc([]string{shimGone, "failed to start shim", "connect: "}, func(sign string) bool {
		return strings.Contains(err.Error(), sign)
	})
}
