package file

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// MakePrivate closes a directory that every user can access. The directory need not exist. Access that an administrator has granted stays:
// that of the owner, of a group other than root's, and of a group that may write, which is also how the mode shows an access control list.
func MakePrivate(dir string) error {
	const (
		others     fs.FileMode = 0o007
		group      fs.FileMode = 0o070
		groupWrite fs.FileMode = 0o020
	)

	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || info.Mode()&others == 0 {
		return err
	}

	mode := info.Mode() &^ others
	isGranted := info.Sys().(*syscall.Stat_t).Gid != 0 || mode&groupWrite != 0
	if !isGranted {
		mode &^= group
	}
	return os.Chmod(dir, mode)
}

// MkdirPrivate creates a directory that only its owner can access, unless it exists. Missing parents are open to all users.
func MkdirPrivate(dir string) error {
	if err := os.MkdirAll(filepath.Dir(filepath.Clean(dir)), 0o755); err != nil {
		return err
	}
	return os.MkdirAll(dir, 0o700)
}
