package manifest

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

func stampOf(info fs.FileInfo) fileStamp {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return fileStamp{size: info.Size()}
	}
	return fileStamp{device: uint64(s.Dev), inode: s.Ino, size: s.Size, mtime: s.Mtim.Nano(), ctime: s.Ctim.Nano()}
}

// hasWriter reports whether a process has the file open for writing.
func hasWriter(f *os.File) bool {
	// The kernel grants no read lease while there is a writer. A file system without leases returns another error.
	_, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_RDLCK)
	return errors.Is(err, unix.EAGAIN) // a lease that was granted ends when the file is closed
}
