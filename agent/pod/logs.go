package pod

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/sys/waitfor"
)

// These are the kubelet's limits for termination messages.
const (
	messageBytes    = 4096
	messageLogLines = 80
	messageLogBytes = 2048
)

// podLogDir returns /var/log/pods/<namespace>_<pod>_<uid>, the directory that log shippers expect.
func podLogDir(podLogs string, pod *corev1.Pod) string {
	return filepath.Join(podLogs, fmt.Sprintf("%s_%s_%s", pod.Namespace, pod.Name, pod.UID))
}

func (x *executor) podLogDir() string { return podLogDir(x.cfg.PodLogs, x.pod) }

// LogPath returns the file to which picket-logger writes the log of one attempt of a container. podLogs is Config.PodLogs.
func LogPath(podLogs string, pod *corev1.Pod, container string, attempt int) string {
	return filepath.Join(podLogDir(podLogs, pod), container, strconv.Itoa(attempt)+".log")
}

func (x *executor) logPath(container string, attempt int) string {
	return LogPath(x.cfg.PodLogs, x.pod, container, attempt)
}

// logLink returns the path of the link in /var/log/containers to an attempt's log. Log shippers parse its name.
func (x *executor) logLink(container string, attempt int) string {
	name := fmt.Sprintf("%s_%s_%s", x.pod.Name, x.pod.Namespace, container)
	suffix := "-" + podspec.LongContainerID(x.pod, container, attempt) + ".log"
	if most := 255 - len(suffix); len(name) > most {
		name = name[:most]
	}
	return filepath.Join(x.cfg.ContainerLogs, name+suffix)
}

// makeLogDir creates the directory of an attempt's log.
func (x *executor) makeLogDir(ctx context.Context, a action) error {
	defer waitfor.Step(ctx, "the log directory "+x.podLogDir())()
	x.cfg.ExpiringLogs.reclaimPath(logSet{filepath.Base(x.podLogDir()), a.name, a.attempt})
	if err := os.MkdirAll(filepath.Join(x.podLogDir(), a.name), 0o755); err != nil {
		return fmt.Errorf("cannot create the container's log directory: %w", err)
	}
	return nil
}

// linkLog links the attempt's log. If that fails, log shippers do not see the log, but the container runs.
func (x *executor) linkLog(a action) {
	if x.cfg.ContainerLogs == "" || x.cfg.PodLogs == "" {
		return
	}
	link := x.logLink(a.name, a.attempt)
	err := os.MkdirAll(x.cfg.ContainerLogs, 0o755)
	if err == nil {
		err = os.Symlink(x.logPath(a.name, a.attempt), link)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		x.log.Warn("cannot create the symlink to the container's log", "container", a.name, "error", err)
	}
}

// expireOldLogs is called when an attempt has been created. The API serves its log and the previous attempt's; older logs expire.
func (x *executor) expireOldLogs(a action) {
	if x.cfg.PodLogs == "" || a.attempt < 2 {
		return
	}
	pod := filepath.Base(x.podLogDir())
	attempts := append(x.cfg.logDirs().listAttempts(pod, a.name), a.attempt-2) // that one may have only a link
	slices.Sort(attempts)
	for _, attempt := range slices.Compact(attempts) {
		if attempt > a.attempt-2 {
			break
		}
		if err := x.cfg.expireLogs(logSet{pod, a.name, attempt}); err != nil {
			x.log.Warn("cannot remove an old log", "container", a.name, "error", err)
		}
	}
}

// expireLogs removes logs and their links, after LogRetention if possible.
func (c *Config) expireLogs(s logSet) error {
	if c.ExpiringLogs.add(s, time.Now()) {
		return nil
	}
	return c.logDirs().remove(s)
}

// expirePodLogs expires a pod's log directory and the links to its logs.
func (c *Config) expirePodLogs(dir string) error {
	return c.expireLogs(logSet{Pod: filepath.Base(dir)})
}

// RemoveLeftovers removes the files, mounts and logs of a pod of which only the uid is known. None of its containers may exist.
func (c *Config) RemoveLeftovers(uid string) error {
	if err := RemoveTree(filepath.Join(c.Dir, uid)); err != nil {
		return err
	}
	entries, err := os.ReadDir(c.PodLogs)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot list the pods' logs: %w", err)
	}
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), "_"+uid) {
			if err := c.expirePodLogs(filepath.Join(c.PodLogs, e.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

// messagePath returns the file on the host that is mounted at terminationMessagePath. Each attempt has its own.
func (x *executor) messagePath(container string, attempt int) string {
	return filepath.Join(x.dir, "containers", container, strconv.Itoa(attempt))
}

// makeMessageFile creates the world-writable file for the termination message. It returns "" without a terminationMessagePath.
func (x *executor) makeMessageFile(a action) (string, error) {
	if a.container.TerminationMessagePath == "" {
		return "", nil
	}
	path := x.messagePath(a.name, a.attempt)
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return "", fmt.Errorf("cannot create the directory for the termination message: %w", err)
	}
	if err := os.WriteFile(path, nil, 0o666); err != nil {
		return "", fmt.Errorf("cannot create the termination message file: %w", err)
	}
	if err := os.Chmod(path, 0o666); err != nil { // WriteFile obeys the umask
		return "", fmt.Errorf("cannot set the permissions of the termination message file: %w", err)
	}
	return path, nil
}

// messageRead returns the content of the attempt's message file. If that is empty and the policy is FallbackToLogsOnError, it
// returns the end of the log of a failed attempt.
func (x *executor) terminationMessage(ctx context.Context, a action) string {
	message := readTail(x.dir, x.messagePath(a.name, a.attempt), messageBytes)
	fallback := a.container.TerminationMessagePolicy == corev1.TerminationMessageFallbackToLogsOnError
	if message != "" || !fallback || a.code == 0 || x.cfg.PodLogs == "" {
		return message
	}
	if x.cfg.FlushLog != nil {
		if err := x.cfg.FlushLog(ctx, a.id); err != nil && ctx.Err() == nil {
			x.log.Warn("cannot flush the log; the termination message may be missing its last line", "container", a.name, "error", err)
		}
	}
	return x.logTail(a)
}

// logTail returns the last lines of the attempt's log.
func (x *executor) logTail(a action) string {
	lines := strings.SplitAfter(readTail(x.cfg.PodLogs, x.logPath(a.name, a.attempt), 16*messageLogBytes), "\n")
	var text strings.Builder
	for _, line := range lines[max(0, len(lines)-messageLogLines-1):] {
		text.WriteString(criContent(line))
	}
	tail := text.String()
	return tail[max(0, len(tail)-messageLogBytes):]
}

// criContent returns the text of a log line "2026-01-02T15:04:05.1Z stdout F text\n", without the newline if it is partial (P).
func criContent(line string) string {
	fields := strings.SplitN(line, " ", 4)
	if len(fields) < 4 {
		return ""
	}
	if strings.HasPrefix(fields[2], "P") {
		return strings.TrimSuffix(fields[3], "\n")
	}
	return fields[3]
}

// readTail returns at most the last n bytes of a regular file below dir, or "". A container may have replaced the file or a directory:
// symlinks cannot escape dir, and a named pipe cannot block the call.
func readTail(dir, path string, n int64) string {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return ""
	}
	defer func() { _ = root.Close() }()
	name, err := filepath.Rel(dir, path)
	if err != nil {
		return ""
	}
	f, err := root.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return ""
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	data := make([]byte, n)
	read, _ := f.ReadAt(data, max(0, info.Size()-n)) // a short read is the end of the file
	return string(data[:read])
}
