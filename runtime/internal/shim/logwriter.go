package shim

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// A container's output goes through two pipes to a picket-logger, which the shim starts. The shim does not notice when the logger dies:
// the container would then block on a full pipe, or die of SIGPIPE, and a dead logger cannot be replaced. So the agent watches the
// loggers. A logger is a child of the shim, like the container's first process, and has the container's id in its environment.

// LogWriters are the loggers that are being watched, by the container's key.
type LogWriters struct {
	Log *slog.Logger

	mu      sync.Mutex
	watched map[string]*os.File // pidfds; closing one ends its watch
	closed  bool
	running sync.WaitGroup // the watches' goroutines
}

// Forget ends a watch: the logger's death is not reported any more.
func (w *LogWriters) Forget(key string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if f, ok := w.watched[key]; ok {
		delete(w.watched, key)
		f.Close()
	}
}

// Close stops all watches, including those that are starting.
func (w *LogWriters) Close() {
	w.mu.Lock()
	w.closed = true
	for key, f := range w.watched {
		delete(w.watched, key)
		f.Close()
	}
	w.mu.Unlock()
	w.running.Wait()
}

// addWatch reports false when the container is watched already.
func (w *LogWriters) addWatch(key string, f *os.File) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, ok := w.watched[key]; ok || w.closed {
		return false
	}
	if w.watched == nil {
		w.watched = map[string]*os.File{}
	}
	w.watched[key] = f
	return true
}

// Watch calls lost, in the background, if a container's logger dies while the container runs. pid is the container's init process.
func (w *LogWriters) Watch(key string, pid int, lost func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		return
	}
	w.running.Go(func() {
		shim := procStat(pid).parent
		isRunning := func() bool {
			container := procStat(pid)
			return container.alive && container.parent == shim && procStat(shim).alive
		}

		// A logger ends with its container. A search would then read every process of the host in vain.
		for isRunning() {
			f, err := findLogWriter(shim, pid, key)
			switch {
			case errors.Is(err, errNoLogWriter):
				if isRunning() { // it may have ended during the search
					lost()
				}
				return
			case err != nil:
				w.Log.Warn("cannot monitor the container's log writer", "container", key, "error", err)
				return
			case !w.addWatch(key, f):
				f.Close()
				return
			case !waitForExit(f):
				return
			}
			w.Forget(key)
			// This may have been the logger of a creation that was undone, for example because the agent was killed: the shim keeps such
			// a logger until it collects its garbage. So look for another one.
		}
	})
}

var errNoLogWriter = errors.New("the shim has no log writer for the container")

// findLogWriter opens a pidfd of the shim's child that writes the log of the container with the given init process. It returns
// errNoLogWriter only if it could examine all children of the shim.
func findLogWriter(shim, container int, key string) (*os.File, error) {
	pids, err := processesNear(container)
	if err != nil {
		return nil, err
	}

	notFound := errNoLogWriter
	for _, pid := range pids {
		if pid == container || procStat(pid).parent != shim {
			continue
		}

		f, err := openLogWriter(pid, shim, key)
		switch {
		case err == nil:
			return f, nil
		case errors.Is(err, errNoLogWriter), errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ESRCH):
			// The child is another program, or it has ended.
		default:
			notFound = err
		}
	}
	return nil, notFound
}

// openLogWriter opens a pidfd of a process if it is the container's logger.
func openLogWriter(pid, shim int, key string) (*os.File, error) {
	fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("cannot watch process %d, which needs Linux 5.10 or later: %w", pid, err)
	}

	f := os.NewFile(uintptr(fd), "pidfd")
	if err := checkLogWriter(pid, shim, key); err != nil { // after the open, because the pid can be reused
		f.Close()
		return nil, err
	}
	return f, nil
}

// checkLogWriter returns errNoLogWriter if a process is not the container's logger. The check of the mount namespace keeps containers from
// impersonating the logger.
func checkLogWriter(pid, shim int, key string) error {
	environ, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	if err != nil {
		return err
	}
	if !slices.Contains(strings.Split(string(environ), "\x00"), "CONTAINER_ID="+key) {
		return errNoLogWriter
	}

	own, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", pid))
	if err != nil {
		return err
	}
	ofShim, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", shim))
	if err != nil {
		return err
	}
	if own != ofShim {
		return errNoLogWriter
	}
	return nil
}

// waitForExit waits until the process ends. It returns false if the watch ends first.
func waitForExit(pidfd *os.File) bool {
	conn, err := pidfd.SyscallConn()
	if err != nil {
		return false
	}
	return conn.Read(func(fd uintptr) bool {
		poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		n, err := unix.Poll(poll, 0)
		return err == nil && n > 0
	}) == nil
}
