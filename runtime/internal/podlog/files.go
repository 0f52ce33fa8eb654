package podlog

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// logAttempts bounds how often a log's files are reopened because of a concurrent rotation.
const logAttempts = 1000

var errLogRotates = errors.New("the log is rotated faster than its files can be opened")

// rotatedLog is a log file that picket-logger or a kubelet has rotated. The timestamp is empty for the current file.
type rotatedLog struct {
	timestamp string // "20060102-150405", the sort key
	path      string
}

func (l rotatedLog) isCompressed() bool { return strings.HasSuffix(l.path, ".gz") }

// rotatedLogs returns the rotated files newer than after, oldest first. It prefers a file's compressed form, which is complete.
func rotatedLogs(path, after string) ([]rotatedLog, error) {
	entries, err := os.ReadDir(filepath.Dir(path))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot list the log's files: %w", err)
	}
	found := map[string]rotatedLog{}
	for _, e := range entries {
		when, ok := strings.CutPrefix(e.Name(), filepath.Base(path)+".")
		if !ok {
			continue
		}
		l := rotatedLog{strings.TrimSuffix(when, ".gz"), filepath.Join(filepath.Dir(path), e.Name())}
		if _, err := time.Parse("20060102-150405", l.timestamp); err != nil || l.timestamp <= after {
			continue
		}
		if _, ok := found[l.timestamp]; !ok || l.isCompressed() {
			found[l.timestamp] = l
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b rotatedLog) int { return strings.Compare(a.timestamp, b.timestamp) }), nil
}

// file is an open file of a log. It stays readable when it is renamed, compressed or deleted.
type file struct {
	*os.File
	timestamp string // "" while it is not known to be rotated
	gz        *gzip.Reader
	offset    int64 // of the next byte, uncompressed
}

// openLogFile opens a file of a log. It must be a regular file: a read from a pipe could wait for ever.
func openLogFile(l rotatedLog) (*file, error) {
	f, err := os.OpenFile(l.path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("cannot open the log: %w", err)
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = errors.New("not a regular file")
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("cannot open the log %s: %w", l.path, err)
	}
	opened := &file{File: f, timestamp: l.timestamp}
	if l.isCompressed() {
		opened.gz = new(gzip.Reader) // Read reads its header, because that may be damaged
	}
	return opened, nil
}

// Read continues at offset. The file may have grown since the last read.
func (f *file) Read(p []byte) (n int, err error) {
	if f.gz != nil {
		if f.offset == 0 {
			if err := f.rewind(); err != nil {
				return 0, err
			}
		}
		n, err = f.gz.Read(p)
	} else {
		n, err = f.ReadAt(p, f.offset)
		if n == 0 && errors.Is(err, io.EOF) {
			f.followTruncation()
		}
	}
	f.offset += int64(n)
	return n, err
}

// rewind starts the decompression from the beginning.
func (f *file) rewind() error {
	f.offset = 0
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return f.gz.Reset(f.File)
}

// followTruncation moves offset back if the file has shrunk, because it was emptied or the logger removed an incomplete record.
func (f *file) followTruncation() {
	if info, err := f.Stat(); err == nil {
		f.offset = min(f.offset, info.Size())
	}
}

// unread makes the next Read return the last n bytes again. It does nothing for a compressed file, which is complete and not read again.
func (f *file) unread(n int) {
	if f.gz == nil {
		f.offset -= int64(n)
	}
}

// seek goes to an offset in the uncompressed content of a file that was not read yet.
func (f *file) seek(offset int64) error {
	if f.gz == nil {
		f.offset = offset
		return nil
	}
	if _, err := io.CopyN(io.Discard, f, offset); err != nil {
		return fmt.Errorf("cannot read %s: %w", f.Name(), err)
	}
	return nil
}

// endsBefore reports whether the last line is older than since, with a second of margin for the coarse modification time.
func (f *file) endsBefore(since time.Time) bool {
	info, err := f.Stat()
	return err == nil && info.ModTime().Add(time.Second).Before(since)
}

// hasPath reports whether path is still the name of this file.
func (f *file) hasPath(path string) bool {
	mine, err := f.Stat()
	if err != nil {
		return false
	}
	theirs, err := os.Stat(path)
	return err == nil && os.SameFile(mine, theirs)
}

// wasRotatedTo reports whether the file was rotated to l. The compressed form is another file with the same modification time.
func (f *file) wasRotatedTo(l rotatedLog) bool {
	if f.hasPath(l.path) {
		return true
	}
	mine, err := f.Stat()
	if err != nil {
		return false
	}
	theirs, err := os.Stat(strings.TrimSuffix(l.path, ".gz") + ".gz") // l may have been compressed since it was listed
	return err == nil && mine.ModTime().Equal(theirs.ModTime())
}

// openFiles opens all files as they are at one moment. With Follow there may be none yet.
func (r *reader) openFiles() error {
	for range logAttempts {
		whole, err := r.openOnce()
		if whole || err != nil {
			return err
		}
		r.close()
	}
	return fmt.Errorf("cannot read %s: %w", r.path, errLogRotates)
}

// openOnce reports false when the log was rotated meanwhile.
func (r *reader) openOnce() (whole bool, err error) {
	current, err := openLogFile(rotatedLog{path: r.path})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	if current != nil {
		defer func() { r.files = append(r.files, current) }()
	}
	rotated, err := rotatedLogs(r.path, "")
	if err != nil {
		return false, err
	}
	if current == nil && len(rotated) == 0 && !r.shouldWaitForLog() {
		return false, fmt.Errorf("log %s: %w", r.path, ErrNotFound)
	}
	r.lastRotated = ""
	for _, l := range rotated {
		f, err := openLogFile(l)
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil // compressed or deleted
		}
		if err != nil {
			return false, err
		}
		r.files, r.lastRotated = append(r.files, f), l.timestamp
	}
	return current == nil || current.hasPath(r.path), nil
}

func (r *reader) shouldWaitForLog() bool { return r.o.Follow && (r.o.Running == nil || r.o.Running()) }
