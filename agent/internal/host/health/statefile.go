package health

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// WatchFile returns a check of a file that the agent keeps open. It fails if the file refuses writes, or if the next start would not find
// what the agent writes.
func WatchFile(path string) func() error {
	opened, _ := os.Stat(path) // after an error, the check fails
	return func() error {
		f, err := os.OpenFile(path, os.O_WRONLY, 0)
		var now os.FileInfo
		if err == nil {
			defer f.Close()
			now, err = f.Stat()
		}
		switch {
		case errors.Is(err, fs.ErrNotExist), err == nil && !os.SameFile(opened, now):
			return fmt.Errorf("%s was deleted or replaced. Run: systemctl restart picketd", filepath.Base(path))
		case err != nil:
			return cmp.Or(ExplainImmutable(path), fmt.Errorf("cannot save: %w", err))
		}
		return nil
	}
}

// ExplainImmutable returns an error with the fix if a file or directory has the immutable attribute.
func ExplainImmutable(path string) error {
	var info unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, 0, 0, &info) == nil && info.Attributes&unix.STATX_ATTR_IMMUTABLE != 0 {
		return fmt.Errorf("a file is immutable. Run: chattr -i %s", path)
	}
	return nil
}
