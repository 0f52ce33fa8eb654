package main

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
)

var errNotRegular = errors.New("the log path is not a regular file")

// openRegular opens a log's file. Containers that ship logs may be able to write to its directory. So it follows no link below the
// pods' logs: otherwise a container's output could be written, as root, into any file of the host. And it opens only regular files,
// because a pipe would block the logger.
func openRegular(path string, flags int, mode uint32) (*os.File, error) {
	container := filepath.Dir(path)
	pod := filepath.Dir(container)
	fd, err := syscall.Open(filepath.Dir(pod), syscall.O_DIRECTORY|syscall.O_CLOEXEC, 0)
	for _, step := range []struct {
		name  string
		flags int
	}{
		{filepath.Base(pod), syscall.O_DIRECTORY},
		{filepath.Base(container), syscall.O_DIRECTORY},
		{filepath.Base(path), flags | syscall.O_NONBLOCK},
	} {
		if err != nil {
			break
		}
		above := fd
		fd, err = syscall.Openat(above, step.name, step.flags|syscall.O_NOFOLLOW|syscall.O_CLOEXEC, mode)
		_ = syscall.Close(above)
	}
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	f := os.NewFile(uintptr(fd), path)
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		f.Close()
		return nil, errors.Join(err, errNotRegular)
	}
	return f, nil
}
