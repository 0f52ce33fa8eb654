package runtime

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/identifiers"
	"github.com/containerd/errdefs"
	"github.com/moby/sys/signal"

	"github.com/picketd/picket/internal/sys/waitfor"
	"github.com/picketd/picket/runtime/internal/image"
	"github.com/picketd/picket/runtime/internal/shim"
)

// Labels that this package sets on every containerd container, in addition to the caller's.
const (
	labelID  = "picket.io/container-id" // the caller's id; containerd's id may be a hash of it
	labelOOM = "picket.io/oom-killed"
)

// undoTimeout bounds the clean-up after a failed create.
const undoTimeout = 20 * time.Second

// containerKey returns containerd's ID for a container. It hashes IDs that containerd rejects: longer than 76 characters, or with "--".
func containerKey(id string) string {
	if identifiers.Validate(id) == nil {
		return id
	}
	sum := sha256.Sum256([]byte(id))
	return "c" + hex.EncodeToString(sum[:])
}

// CreateContainer creates the snapshot, the container and its task, but does not start the process. It does nothing if the container
// already has a task or has exited. It returns ErrNotFound if the image or the pod's namespaces are gone, and ErrStart if runc fails.
func (r *Runtime) CreateContainer(ctx context.Context, c ContainerConfig) error {
	key := containerKey(c.ID)
	img, err := r.images.Local.Unpacked(ctx, c.Image)
	if err == nil && image.IsHost(c.Image) {
		c, err = onHost(c)
	}
	if err == nil && c.Init {
		c, err = r.cfg.withInit(c, img)
	}
	if err == nil {
		err = r.prepareKeptVolumes(ctx, c, img)
	}
	if err != nil {
		return err
	}
	if err := r.checkReaper(ctx, c.Pod); err != nil {
		return err
	}
	record, err := r.specs.containerRecord(ctx, key, c, img)
	if err != nil {
		return err
	}
	r.cache.add(key, cachedContainer{
		id: c.ID, podUID: c.Pod.UID, hasLogWriter: r.cfg.logURI(key, c) != "", customRuntime: !shim.CanRelease(record.Runtime),
	})
	r.monitor.resetOOMBaseline(key)
	r.images.Local.AddName(ctx, img)
	// The record is created first: it keeps containerd's garbage collector from removing the snapshot.
	_, err = r.client.ContainerService().Create(ctx, record)
	if errdefs.IsAlreadyExists(err) {
		var complete bool
		complete, err = r.keepIfComplete(ctx, key)
		if complete || err != nil {
			return err
		}
		_, err = r.client.ContainerService().Create(ctx, record)
	}
	if err != nil {
		return fmt.Errorf("cannot create container: %w", r.client.MapError(err))
	}
	if err = r.exits.Forget(key); err == nil { // an older release leaves the exit status behind when it removes a container
		err = r.createTask(ctx, record, c, img)
	}
	if err == nil {
		// If the target still runs, its PID was not reused, so the container has joined the right namespace. Task IDs are never reused.
		_, err = r.specs.targetPid(ctx, c)
	}
	if err != nil {
		r.undoCreate(ctx, c.ID, err)
		if gone := r.checkReaper(ctx, c.Pod); errors.Is(gone, ErrNotFound) {
			return gone // no process can join that namespace any more
		}
		return err
	}
	return nil
}

// keepIfComplete reports whether an earlier call created the container completely. It removes a partially created container.
func (r *Runtime) keepIfComplete(ctx context.Context, key string) (bool, error) {
	_, err := r.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: key})
	if _, exited := r.exits.Get(key); err == nil || exited {
		return true, nil
	}
	if err = r.client.MapError(err); !errors.Is(err, ErrNotFound) {
		return false, fmt.Errorf("cannot inspect container: %w", err)
	}
	return false, r.deleteContainer(ctx, key)
}

// undoCreate cleans up after a failed create, even if ctx is done.
func (r *Runtime) undoCreate(ctx context.Context, id string, cause error) {
	if errors.Is(cause, ErrUnavailable) {
		return // the next create or remove with the same id cleans up
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	if err := r.RemoveContainer(ctx, id); err != nil {
		r.log.Warn("cannot clean up after a failed container creation", "container", id, "error", err)
	}
}

// createTask creates the container's root file system and its process, which waits to be started.
func (r *Runtime) createTask(ctx context.Context, record containers.Container, c ContainerConfig, img *image.Unpacked) error {
	mounts, err := r.prepareLayer(ctx, record, c, img)
	if err == nil {
		err = fillVolumes(ctx, onlyEmpty(append(r.cfg.declaredVolumes(record.ID, c, img), namedVolumes(c.Mounts)...)), mounts)
	}
	if err != nil {
		return err
	}
	input, err := r.cfg.createInputPipe(record.ID, c)
	if err != nil {
		return err
	}
	_, label, err := r.specs.selinux.containerLabels(ctx, c)
	if err != nil {
		return err
	}
	request := &tasks.CreateTaskRequest{
		ContainerID: record.ID, Terminal: c.TTY, Rootfs: rootfsMounts(mounts, label), Stdin: input, Stdout: r.cfg.logURI(record.ID, c),
	}
	if !c.TTY { // a terminal has one output
		request.Stderr = request.Stdout
	}
	defer waitfor.Step(ctx, "the OCI runtime to create container "+c.Name+" and mount its volumes")()
	return r.tasks.Create(ctx, c.Pod.UID, request)
}

// rootfsMounts returns the mounts of the container's root file system for the shim. A non-empty SELinux label applies to all files.
func rootfsMounts(mounts []mount.Mount, label string) []*types.Mount {
	list := mount.ToProto(mounts)
	for _, m := range list {
		if label != "" {
			m.Options = append(m.Options, "context="+strconv.Quote(label))
		}
	}
	return list
}

// logURI returns the URI with which the shim starts picket-logger for the container's output; "" if the container has no log.
func (c Config) logURI(key string, ctr ContainerConfig) string {
	if ctr.LogPath == "" || c.LoggerPath == "" {
		return ""
	}
	output, _ := c.attachPaths(key)
	arguments := url.Values{
		"path": {ctr.LogPath}, "max-size": {strconv.FormatInt(c.LogMaxBytes, 10)}, "max-files": {strconv.Itoa(c.LogMaxFiles)},
		"attach": {output}, "tty": {strconv.FormatBool(ctr.TTY)}, "stdin": {strconv.FormatBool(ctr.Stdin)},
	}
	return (&url.URL{Scheme: "binary", Path: c.LoggerPath, RawQuery: arguments.Encode()}).String()
}

// SignalContainer sends a signal to the container's init process ("SIGTERM", "TERM" or "15"; "" is the image's stop signal, or
// SIGTERM). SIGKILL also kills a shim that does not answer, together with its containers. ErrNotFound: there is no such process any more.
func (r *Runtime) SignalContainer(ctx context.Context, id, name string) error {
	key := containerKey(id)
	if name == "" {
		record, err := r.client.ContainerService().Get(ctx, key)
		if err != nil {
			return fmt.Errorf("cannot look up the stop signal: %w", r.client.MapError(err))
		}
		name = record.Labels[client.StopSignalLabel]
	}
	number, err := signal.ParseSignal(name)
	if err != nil {
		if name != "" {
			r.log.Warn("unknown stop signal; sending SIGTERM instead", "container", id, "signal", name)
		}
		number = syscall.SIGTERM
	}
	return r.tasks.Signal(ctx, r.cache.get(key).podUID, key, number)
}

// StartContainer starts the created task's process. Its exit arrives as an Event.
func (r *Runtime) StartContainer(ctx context.Context, id string) error {
	key := containerKey(id)
	began := time.Now()
	released := r.canRelease(ctx, key) && r.tasks.Release(ctx, key)
	pid, err := r.tasks.Start(ctx, key)
	if err == nil {
		r.cache.setStartedAt(key, began)
		r.monitor.watchLogWriter(key, int(pid))
		return nil
	}
	if errors.Is(err, ErrUnavailable) || ctx.Err() != nil {
		return fmt.Errorf("cannot start container: %w", err)
	}
	status, lookErr := r.ContainerStatus(ctx, id)
	if lookErr == nil && released && status.State == ContainerCreated { // runc can see the exit before the shim does
		r.tasks.AwaitExit(ctx, key)
		status, lookErr = r.ContainerStatus(ctx, id)
	}
	switch {
	case lookErr != nil:
		return fmt.Errorf("cannot start container: %w", lookErr)
	case status.State == ContainerRunning:
		return nil
	case status.State == ContainerExited && released: // the process exited before `runc start` reached it
		r.cache.setStartedAt(key, began)
		return nil
	case status.State == ContainerUnknown:
		return fmt.Errorf("cannot start container: its task no longer exists: %w", ErrNotFound)
	}
	return fmt.Errorf("%w: %w", ErrStart, err)
}

// RemoveContainer kills the container's processes and deletes its task, record and snapshot. Its logs stay. Parts that are already gone
// are no error. There may be no EventExit for a process that is killed here, because the shim ends too soon.
func (r *Runtime) RemoveContainer(ctx context.Context, id string) error {
	key := containerKey(id)
	r.monitor.writers.Forget(key) // the log writer is expected to exit with the task
	if err := r.deleteContainer(ctx, key); err != nil {
		return err
	}
	r.cache.remove(key)
	output, input := r.cfg.attachPaths(key)
	return errors.Join(os.RemoveAll(output), os.RemoveAll(input))
}

// deleteContainer deletes the container record last, so that an interrupted removal can be retried.
func (r *Runtime) deleteContainer(ctx context.Context, key string) error {
	podUID := r.cache.get(key).podUID
	if err := r.tasks.Delete(ctx, podUID, key); err != nil && !errors.Is(err, ErrNotFound) {
		return err
	}
	if err := os.RemoveAll(filepath.Join(r.cfg.volumesDir(podUID), key)); err != nil {
		return fmt.Errorf("cannot remove the volumes of the container's image: %w", err)
	}
	if err := r.removeLayer(ctx, key); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("cannot remove the container's file system: %w", r.client.MapError(err))
	}
	if err := r.exits.Forget(key); err != nil {
		return err
	}
	if err := r.client.ContainerService().Delete(ctx, key); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("cannot remove container: %w", r.client.MapError(err))
	}
	return nil
}

// FlushLog waits until the log of a container that has exited is complete, including a last line without a newline. Without this call
// the log is complete shortly after the exit. It does nothing for a container that has not exited or does not exist.
func (r *Runtime) FlushLog(ctx context.Context, id string) error {
	return r.monitor.deleteExitedTask(ctx, containerKey(id))
}
