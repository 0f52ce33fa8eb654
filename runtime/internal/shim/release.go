package shim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/runc/options"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/plugins"
	"github.com/containerd/typeurl/v2"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/sys/file"
)

// runcRoot is the directory in which runc keeps the state of the shims' containers, with one subdirectory for each containerd namespace.
const runcRoot = "/run/containerd/runc"

// releaseTimeout is the time within which a created process usually begins to wait for its start.
const releaseTimeout = 50 * time.Millisecond

// CanRelease reports whether Release may be called for a container of this runtime: runc with its usual state directory. Another program
// may keep other files there, or wrap runc and do work of its own before the start.
func CanRelease(runtime containers.RuntimeInfo) bool {
	var o options.Options
	if runtime.Name != plugins.RuntimeRuncV2 || (runtime.Options != nil && typeurl.UnmarshalTo(runtime.Options, &o) != nil) {
		return false
	}
	usual, _ := exec.LookPath("runc")
	return slices.Contains([]string{"", "runc", usual}, o.BinaryName) && (o.Root == "" || o.Root == runcRoot)
}

// Release lets a created process run before containerd is asked to start it, and reports whether it did.
//
// A process that runc created waits until its exec.fifo is read. `runc start` reads it, but only after the request has passed through
// containerd, the shim and a new runc process. This takes some ten milliseconds, during which the host has no running daemon in an
// update. So Release reads the fifo itself, and replaces it by a file with the byte that it read: `runc start` then finds what it
// expects, even if this agent has died meanwhile. With crun, which some hosts install under runc's name, it is the other way round: the
// process reads the fifo, and Release writes to it. With any other runtime Release does nothing.
func (t *Tasks) Release(ctx context.Context, key string) bool {
	ctx, cancel := Uninterrupted(ctx)
	defer cancel()
	state := filepath.Join(runcRoot, t.client.Config.Namespace, key)
	path := filepath.Join(state, "exec.fifo")
	_, crun := os.Stat(filepath.Join(state, "state.json")) // only runc has this file
	if (crun == nil && !t.readFifo(ctx, key, path)) || (crun != nil && !writeFifo(path)) {
		return false
	}
	if err := file.ReplaceState(path, []byte{'0'}, false); err != nil {
		t.log.Warn("cannot record the container's start in runc's state", "container", key, "error", err)
	}
	return true
}

// readFifo lets a process run that runc created.
func (t *Tasks) readFifo(ctx context.Context, key, path string) bool {
	fifo, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(fifo) }()
	for !waitReadable(fifo) {
		// This is the fifo's only reader. To close it before the process has written would end the process, however slow the host is.
		if waits, err := t.isWaitingForStart(ctx, key, path); err != nil || ctx.Err() != nil {
			break // the process may have written, run and exited since the poll
		} else if !waits { // an earlier agent died right after the read: runc would wait for ever
			return true
		}
	}
	n, err := unix.Read(fifo, make([]byte, 1))
	return n == 1 && err == nil
}

// writeFifo lets a process run that crun created. Such a process has the fifo open from its creation on.
func writeFifo(path string) bool {
	fifo, err := unix.Open(path, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return errors.Is(err, unix.ENXIO) // no reader: an earlier agent died right after the write, and crun would wait for ever
	}
	defer func() { _ = unix.Close(fifo) }()
	n, err := unix.Write(fifo, []byte{0})
	return n == 1 && err == nil
}

// waitReadable waits up to releaseTimeout and reports whether there is something to read.
func waitReadable(fd int) bool {
	for deadline := time.Now().Add(releaseTimeout); ; {
		left := time.Until(deadline)
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(max(left, 0).Milliseconds()))
		if !errors.Is(err, unix.EINTR) || left < 0 {
			return n == 1 && err == nil
		}
	}
}

// isWaitingForStart reports whether a created process still waits for its start: it closes its fifo when it runs. It fails if there is no process.
func (t *Tasks) isWaitingForStart(ctx context.Context, key, fifo string) (bool, error) {
	response, err := t.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: key})
	if err != nil {
		return false, err
	}
	dir := fmt.Sprintf("/proc/%d/fd", response.Process.Pid)
	files, err := os.ReadDir(dir)
	for _, f := range files {
		if to, gone := os.Readlink(filepath.Join(dir, f.Name())); gone == nil && to == fifo {
			return true, nil
		}
	}
	return false, err
}
