// Package sandbox has the parts of all test hosts that are made of namespaces: a locked directory, mounts, processes and their cleanup.
package sandbox

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// LockFile is the name of the lock in a directory. It contains the owner's PID.
const LockFile = "lock"

// Lock marks dir as in use until the file is closed or this process exits. flag is os.O_CREATE, or 0 if dir must have been locked before.
func Lock(dir string, flag int) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, LockFile), os.O_RDWR|flag, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		pid, _ := Owner(dir)
		return nil, errors.Join(fmt.Errorf("%s is in use by process %d", dir, pid), f.Close())
	}
	ours, err := f.Stat()
	if there, gone := os.Stat(f.Name()); err != nil || gone != nil || !os.SameFile(ours, there) {
		return nil, errors.Join(fmt.Errorf("%s has just been removed: try again", dir), err, f.Close())
	}
	if err := f.Truncate(0); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	_, err = fmt.Fprintln(f, os.Getpid())
	return f, err
}

// LockTemp creates and locks a temporary directory. Its name gets the prefix only when it is locked, so that it never looks abandoned.
func LockTemp(prefix string) (dir string, lock *os.File, err error) {
	unlocked, err := os.MkdirTemp("", "new-"+prefix)
	if err != nil {
		return "", nil, err
	}
	lock, err = Lock(unlocked, os.O_CREATE)
	if err != nil {
		return "", nil, err
	}
	dir = filepath.Join(filepath.Dir(unlocked), strings.TrimPrefix(filepath.Base(unlocked), "new-"))
	if err := os.Rename(unlocked, dir); err != nil {
		return "", nil, errors.Join(err, lock.Close())
	}
	return dir, lock, nil
}

// Owner returns the process that has locked dir, if there is one.
func Owner(dir string) (pid int, ok bool) {
	f, err := os.Open(filepath.Join(dir, LockFile))
	if err != nil {
		return 0, false
	}
	defer f.Close()
	if unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB) == nil {
		return 0, false
	}
	_, err = fmt.Fscan(f, &pid)
	return pid, err == nil
}
