package agentlog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"syscall"
	"time"
)

const (
	// maxFile is the size at which the current file replaces the older file.
	maxFile = 2 << 20
	// maxCrash bounds how much of a crash's output is kept. The cause is at its beginning.
	maxCrash = 128 << 10
	// minFree is the free space that the log leaves to the agent's state.
	minFree = 4 << 20
)

// files is the directory of the log.
type files string

func (d files) current() string { return filepath.Join(string(d), "picketd.log") }
func (d files) older() string   { return d.current() + ".1" }
func (d files) crash() string   { return filepath.Join(string(d), "crash") }

// append writes all records or none. It opens the file each time, because the user may have deleted it to make room.
func (d files) append(records [][]byte) (err error) {
	if len(records) == 0 {
		return nil
	}
	if err := d.makeRoom(); err != nil {
		return err
	}
	f, err := os.OpenFile(d.current(), os.O_APPEND|os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	var text []byte
	var last [1]byte
	if _, err := f.ReadAt(last[:], size-1); err == nil && last[0] != '\n' { // a power failure has cut the last record
		text = append(text, '\n')
	}
	for _, record := range records {
		text = append(text, record...)
	}
	if _, err := f.Write(text); err != nil {
		return errors.Join(err, f.Truncate(size))
	}
	return nil
}

// makeRoom creates the directory and rotates a full file. It fails if the file system is nearly full.
func (d files) makeRoom() error {
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return err
	}
	var stat syscall.Statfs_t
	if syscall.Statfs(string(d), &stat) == nil && stat.Blocks > 0 && stat.Bavail*uint64(stat.Bsize) < minFree {
		return fmt.Errorf("the file system of %s has less than %d MiB free", d, minFree>>20)
	}
	if info, err := os.Stat(d.current()); err == nil && info.Size() >= maxFile {
		return os.Rename(d.current(), d.older())
	}
	return nil
}

// storedFile is an open file with its size at that time.
type storedFile struct {
	*os.File
	size int64
}

// open opens the files that exist, the older first. It also returns those that it has opened before an error.
func (d files) open() (list []storedFile, err error) {
	for _, path := range []string{d.older(), d.current()} {
		f, err := os.Open(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return list, err
		}
		info, err := f.Stat()
		if err != nil {
			return list, errors.Join(err, f.Close())
		}
		list = append(list, storedFile{f, info.Size()})
	}
	return list, nil
}

// readCrash returns what the Go runtime printed when the previous run crashed, and when. The output is empty if there was no crash.
func (d files) readCrash() (output []byte, at time.Time) {
	f, err := os.Open(d.crash())
	if err != nil {
		return nil, at
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, at
	}
	output, _ = io.ReadAll(io.LimitReader(f, maxCrash)) // a part is better than nothing
	if more := info.Size() - int64(len(output)); more > 0 {
		output = fmt.Appendf(output, "\n[%d more bytes of the crash are only on picketd's standard error]", more)
	}
	return output, info.ModTime()
}

// CaptureCrash makes the Go runtime copy the output of a panic or a fatal signal to a file, which the next Open appends to the log. It
// affects the whole process.
func (l *Log) CaptureCrash() error {
	f, err := os.OpenFile(l.files.crash(), os.O_APPEND|os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	return debug.SetCrashOutput(f, debug.CrashOptions{})
}
