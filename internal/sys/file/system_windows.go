package file

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/windows"
)

// HasModes reports whether the mode of a file determines who can read it. Windows has access control lists instead.
const HasModes = false

// TryLockDir locks a directory until the result is closed or the process exits. It does not wait: see ErrLocked.
func TryLockDir(path string) (io.Closer, error) {
	// Windows cannot lock a directory. The lock is a file that is not shared, and that Windows deletes when it is closed.
	lock, err := openExclusive(filepath.Join(path, ".lock"), nil, windows.OPEN_ALWAYS, windows.FILE_FLAG_DELETE_ON_CLOSE)
	if errors.Is(err, windows.ERROR_SHARING_VIOLATION) {
		return nil, ErrLocked
	} else if err != nil {
		return nil, err
	}
	return lock, nil
}

// create creates a file that must not exist. If the mode is private, only the current user and the system get access.
func create(path string, mode os.FileMode) (*os.File, error) {
	if mode&0o077 != 0 {
		return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	}
	user, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return nil, err
	}
	// P inherits nothing from the directory, FA is full access, and SY is the system.
	descriptor, err := windows.SecurityDescriptorFromString("D:P(A;;FA;;;SY)(A;;FA;;;" + user.User.Sid.String() + ")")
	if err != nil {
		return nil, err
	}
	security := &windows.SecurityAttributes{SecurityDescriptor: descriptor}
	security.Length = uint32(unsafe.Sizeof(*security))
	return openExclusive(path, security, windows.CREATE_NEW, windows.FILE_ATTRIBUTE_NORMAL)
}

func openExclusive(path string, security *windows.SecurityAttributes, disposition, flags uint32) (*os.File, error) {
	name, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return nil, err
	}
	handle, err := windows.CreateFile(name, windows.GENERIC_READ|windows.GENERIC_WRITE, 0, security, disposition, flags, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(handle), path), nil
}

// SyncDir does nothing: Windows refuses to flush a directory that is open for reading.
func SyncDir(string) error { return nil }
