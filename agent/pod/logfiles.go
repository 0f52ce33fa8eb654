package pod

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// logSet identifies logs that are removed together: those of one attempt of a container or, without Container, all of a pod.
type logSet struct {
	Pod       string `json:"pod"` // the name of its directory
	Container string `json:"container,omitempty"`
	Attempt   int    `json:"attempt,omitempty"`
}

func (s logSet) isWholePod() bool { return s.Container == "" }

// isValid reports whether a set that was read from a file refers only to paths inside a pod's log directory.
func (s logSet) isValid() bool {
	return strings.Count(s.Pod, "_") >= 2 && !strings.Contains(s.Pod+s.Container, "/") && !strings.HasPrefix(s.Container, ".")
}

// String returns the path of the pod's directory or of the attempt's current file, relative to Config.PodLogs.
func (s logSet) String() string {
	if s.isWholePod() {
		return s.Pod
	}
	return filepath.Join(s.Pod, s.Container, strconv.Itoa(s.Attempt)+".log")
}

// contains reports whether a path, relative to Config.PodLogs, is a file of the set: 3.log, 3.log.<time>, 3.log.<time>.gz.
func (s logSet) contains(path string) bool {
	if s.isWholePod() {
		return strings.HasPrefix(path, s.Pod+"/")
	}
	return strings.HasPrefix(path, s.String())
}

// logDirs are Config.PodLogs and Config.ContainerLogs. Log shippers may write to them, so symlinks must not escape these directories.
type logDirs struct{ pods, links string }

func (c *Config) logDirs() logDirs { return logDirs{c.PodLogs, c.ContainerLogs} }

// walk calls visit for each readable file below dir, with its path relative to d.pods.
func (d logDirs) walk(dir string, visit func(path string, e fs.DirEntry)) {
	root, err := os.OpenRoot(d.pods)
	if err != nil {
		return // no log was ever written
	}
	defer func() { _ = root.Close() }()
	_ = fs.WalkDir(root.FS(), dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			visit(path, e)
		}
		return nil
	})
}

// listFiles returns the paths of a set's files, relative to d.pods.
func (d logDirs) listFiles(s logSet) (paths []string) {
	d.walk(filepath.Join(s.Pod, s.Container), func(path string, _ fs.DirEntry) {
		if s.contains(path) {
			paths = append(paths, path)
		}
	})
	return paths
}

// size returns the bytes in a set's files.
func (d logDirs) size(s logSet) (bytes int64) {
	d.walk(filepath.Join(s.Pod, s.Container), func(path string, e fs.DirEntry) {
		if info, err := e.Info(); err == nil && s.contains(path) {
			bytes += info.Size()
		}
	})
	return bytes
}

// listAttempts returns the numbers of a container's attempts that have a log, some of them more than once.
func (d logDirs) listAttempts(pod, container string) (numbers []int) {
	d.walk(filepath.Join(pod, container), func(_ string, e fs.DirEntry) {
		number, _, _ := strings.Cut(e.Name(), ".")
		if attempt, err := strconv.Atoi(number); err == nil {
			numbers = append(numbers, attempt)
		}
	})
	return numbers
}

// remove removes a set's links, then its files.
func (d logDirs) remove(s logSet) error {
	if d.pods == "" {
		return nil
	}
	if err := d.removeLinks(s); err != nil {
		return err
	}
	root, err := os.OpenRoot(d.pods)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot remove the pod's logs: %w", err)
	}
	defer func() { _ = root.Close() }()
	paths := []string{s.Pod}
	if !s.isWholePod() {
		paths = d.listFiles(s)
	}
	for _, path := range paths {
		if err := root.RemoveAll(path); err != nil {
			return fmt.Errorf("cannot remove the pod's logs: %w", err)
		}
	}
	return nil
}

func (d logDirs) removeLinks(s logSet) error {
	entries, err := os.ReadDir(d.links)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot list links to logs: %w", err)
	}
	for _, e := range entries {
		link := filepath.Join(d.links, e.Name())
		target, err := os.Readlink(link)
		if err == nil {
			target, err = filepath.Rel(d.pods, target)
		}
		if err != nil || !s.contains(target) {
			continue
		}
		if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot remove the link to a log: %w", err)
		}
	}
	return nil
}
