package shim

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/prometheus/procfs"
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
		for {
			f, err := findLogWriter(shim, key)
			if errors.Is(err, errNoLogWriter) { // while one child exits, the kernel's list of children may omit another
				f, err = findLogWriter(shim, key)
			}
			switch {
			case errors.Is(err, errNoLogWriter):
				// If the container or its shim has ended too, there is nothing to report.
				if c := procStat(pid); c.alive && c.parent == shim && procStat(shim).alive {
					lost()
				}
				return
			case err != nil:
				w.Log.Warn("cannot monitor the container's log writer; this requires Linux 5.3 or later", "container", key, "error", err)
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

// findLogWriter opens a pidfd of the shim's child that writes the container's log. errNoLogWriter: there is none.
func findLogWriter(shim int, key string) (*os.File, error) {
	for _, pid := range childrenOf(shim) {
		if !isLogWriter(pid, shim, key) {
			continue
		}
		fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK)
		if errors.Is(err, unix.ESRCH) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("cannot watch process %d: %w", pid, err)
		}
		f := os.NewFile(uintptr(fd), "pidfd")
		if isLogWriter(pid, shim, key) { // the pid was not reused meanwhile
			return f, nil
		}
		f.Close()
	}
	return nil, errNoLogWriter
}

// isLogWriter reports whether a process is the container's logger. The mount namespace check keeps containers from impersonating it.
func isLogWriter(pid, shim int, key string) bool {
	environ, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	if err != nil || !slices.Contains(strings.Split(string(environ), "\x00"), "CONTAINER_ID="+key) {
		return false
	}
	of := func(pid int) string {
		ns, _ := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", pid)) // gone: no match
		return ns
	}
	return of(pid) == of(shim) && of(pid) != ""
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

// childrenOf lists the children of all threads of a process.
func childrenOf(pid int) (pids []int) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // the pattern is well-formed
	for _, list := range lists {
		data, _ := os.ReadFile(list) // unreadable: the thread has ended
		for _, field := range strings.Fields(string(data)) {
			if child, err := strconv.Atoi(field); err == nil {
				pids = append(pids, child)
			}
		}
	}
	return pids
}
