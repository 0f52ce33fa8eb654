// Package file replaces files atomically: a reader sees the old content or the new one. An interrupted write leaves at most one
// temporary file, which the next write to the same path removes.
package file

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// ErrLocked is the error of TryLockDir if another process holds the lock.
var ErrLocked = errors.New("another process holds the lock")

// Replace replaces a file in any directory, durably. The content is never readable with a wider mode than the given one.
func Replace(path string, data []byte, mode os.FileMode) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("cannot write %s: %w", path, err)
		}
	}()
	hidden := Temporary(path)
	if err := os.Remove(hidden); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	f, err := create(hidden, mode)
	if err != nil {
		return err
	}
	if err := f.Chmod(mode); err != nil {
		return errors.Join(err, f.Close(), os.Remove(hidden))
	}
	return commit(f, path, data, true)
}

// Temporary returns the file that an interrupted Replace leaves.
func Temporary(path string) string {
	return filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".new")
}

// ReplaceState replaces a file of mode 0600 in a directory to which only the agent writes. Only with durable does the new content survive a
// power failure.
func ReplaceState(path string, data []byte, durable bool) error {
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	return commit(f, path, data, durable)
}

// commit writes a temporary file and renames it to path.
func commit(temporary *os.File, path string, data []byte, durable bool) error {
	_, err := temporary.Write(data)
	if err == nil && durable {
		err = temporary.Sync()
	}
	if err = errors.Join(err, temporary.Close()); err == nil {
		err = os.Rename(temporary.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(temporary.Name()))
	}
	if !durable {
		return nil
	}
	return SyncDir(filepath.Dir(path)) // the new name must survive too
}

// RemoveDurably removes a file, so that it does not return after a power failure.
func RemoveDurably(path string) error {
	if err := os.Remove(path); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(path))
}
