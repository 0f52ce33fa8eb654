// Package podlog reads and follows the rotated container logs that picket-logger writes, and filters lines by stream, time or count.
package podlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
)

// pollInterval is the time between two checks of a followed log. An inotify watch on the directory would save some calls of stat, but
// would have to handle a directory that is removed and a host that has no watches left.
const pollInterval = 100 * time.Millisecond

// quietPolls is the number of consecutive empty polls after which the log of an exited container is complete. The logger may lag.
const quietPolls = 3

// bufferSize is the size of one read, in bytes.
const bufferSize = 64 << 10

// ErrNotFound means that there is no log.
var ErrNotFound = errors.New("not found")

// Options select lines, in PodLogOptions' terms.
type Options struct {
	Follow     bool
	Timestamps bool
	Since      time.Time // zero: from the start
	TailLines  int64     // negative: all
	LimitBytes int64     // 0: no limit
	Stream     string    // "stdout" or "stderr"; "" is both
	// Running reports whether the container still runs. Once it returns false, Follow ends at the end of the log. nil: it ends with ctx.
	Running func() bool
}

// errLimit ends reading: LimitBytes are written.
var errLimit = errors.New("limit reached")

// Read copies a container's log to w: first the rotated files, then path. One write to w may contain many lines. Lines that are not in the
// CRI log format are skipped.
//
// With Follow, it continues until Running reports false or ctx is done, which is not an error. It follows rotations, and waits for a log
// that does not exist yet. Without Follow, it returns ErrNotFound if there is no log. Lines are lost only if the reader is so slow that
// files are deleted before it has read them.
func Read(ctx context.Context, path string, o Options, w io.Writer) error {
	r := &reader{ctx: ctx, path: path, o: o, buf: make([]byte, bufferSize), printer: printer{w: w, o: o, remaining: o.LimitBytes}}
	defer r.close()
	err := r.read()
	switch {
	case errors.Is(err, errLimit), o.Follow && ctx.Err() != nil:
		return nil
	case err == nil:
		return r.readErr
	}
	return err
}

// reader is one call of Read.
type reader struct {
	ctx     context.Context
	path    string
	o       Options
	buf     []byte
	printer printer

	// files are the open files that are not read to their end, oldest first. Only the last one can still grow.
	files []*file
	// lastRotated is the time in the name of the newest rotated file that was opened; "" if there was none.
	lastRotated string
	// readErr is the error of an unreadable file. Newer files are still read.
	readErr error
}

func (r *reader) close() {
	for _, f := range r.files {
		f.Close()
	}
	r.files = nil
}

func (r *reader) read() error {
	if err := r.openFiles(); err != nil {
		return err
	}
	if r.o.TailLines == 0 && !r.o.Follow {
		return nil
	}
	if err := r.seekToStart(); err != nil {
		return err
	}
	for len(r.files) > 1 || (len(r.files) == 1 && !r.o.Follow) {
		if err := r.readFile(r.files[0]); err != nil {
			return err
		}
		r.advanceTo(r.files[1:]...)
	}
	if !r.o.Follow {
		return nil
	}
	return r.follow()
}

// advanceTo closes the first file and replaces the list of open files.
func (r *reader) advanceTo(files ...*file) {
	if len(r.files) > 0 {
		r.files[0].Close()
	}
	r.files = files
}

// seekToStart skips the records that are older than Since or precede the last TailLines.
func (r *reader) seekToStart() error {
	for len(r.files) > 1 && r.files[0].endsBefore(r.o.Since) {
		r.advanceTo(r.files[1:]...)
	}
	if r.o.TailLines < 0 || len(r.files) == 0 {
		return nil
	}
	first, offset, err := tailStart(r.files, r.o.TailLines, r.o.Stream)
	if first == len(r.files) {
		return err
	}
	r.readErr = err
	for range first {
		r.advanceTo(r.files[1:]...)
	}
	return r.files[0].seek(offset)
}

// readFile prints a file to its end. An incomplete record at the end is printed too, because nothing will complete it.
func (r *reader) readFile(f *file) error {
	rest, err := r.readAvailable(f)
	if err == nil {
		_, err = r.printer.printRecords(rest, true)
	}
	if err == nil {
		err = r.printer.flush()
	}
	r.printer.inText, r.printer.skipping = false, false
	return err
}

// readAvailable prints the records that f has now. It returns the incomplete record that follows them, and reads it again the next time: the
// logger removes an incomplete record when the disk is full.
func (r *reader) readAvailable(f *file) (rest []byte, err error) {
	buffered := 0
	for r.ctx.Err() == nil {
		n, failed := f.Read(r.buf[buffered:])
		rest, err = r.printer.printRecords(r.buf[:buffered+n], false)
		if err != nil {
			return nil, err
		}
		if failed != nil {
			if !errors.Is(failed, io.EOF) && r.readErr == nil {
				r.readErr = fmt.Errorf("cannot read %s: %w", f.Name(), failed)
			}
			f.unread(len(rest))
			return rest, r.printer.flush()
		}
		buffered = copy(r.buf, rest)
	}
	return nil, r.ctx.Err()
}

// follow prints new records as they are written, from one file to the next.
func (r *reader) follow() error {
	for idlePolls := 0; ; {
		ended := r.o.Running != nil && !r.o.Running() // called before the read, so that the read gets all that was written until then
		moved, err := r.followOnce()
		switch {
		case err != nil:
			return err
		case moved:
			idlePolls = 0
			continue
		case ended:
			idlePolls++
		}
		if idlePolls == quietPolls {
			if len(r.files) == 0 {
				return nil
			}
			return r.readFile(r.files[0]) // prints an incomplete record that nothing will complete
		}
		if !chans.Sleep(r.ctx, pollInterval) {
			return r.ctx.Err()
		}
	}
}

// followOnce prints the new records of the current file, or advances to the next file. It reports whether it made progress.
func (r *reader) followOnce() (moved bool, err error) {
	var f *file
	if len(r.files) > 0 {
		f = r.files[0]
		from := f.offset
		if _, err := r.readAvailable(f); err != nil || f.offset != from || f.hasPath(r.path) {
			return f.offset != from, err
		}
	}
	next, err := r.openNext(f)
	if err != nil || next == nil {
		return false, err
	}
	if f != nil {
		err = r.readFile(f) // the rest, which was written before the file was renamed
	}
	r.advanceTo(next)
	return true, err
}

// openNext opens the successor of the rotated or removed file f, or of lastRotated if f is nil. It returns nil if there is none yet.
func (r *reader) openNext(f *file) (*file, error) {
	for range logAttempts {
		if f != nil && f.timestamp != "" {
			r.lastRotated = f.timestamp
		}
		rotated, err := rotatedLogs(r.path, r.lastRotated)
		if err != nil {
			return nil, err
		}
		if f != nil && f.timestamp == "" && len(rotated) > 0 && f.wasRotatedTo(rotated[0]) {
			f.timestamp = rotated[0].timestamp
			continue
		}
		if len(rotated) > 0 {
			next, err := openLogFile(rotated[0])
			if errors.Is(err, fs.ErrNotExist) {
				continue // compressed or deleted meanwhile
			}
			return next, err
		}
		next, err := openLogFile(rotatedLog{path: r.path})
		if errors.Is(err, fs.ErrNotExist) {
			return nil, nil
		}
		if err != nil || r.isNewest(next) {
			return next, err
		}
		next.Close()
	}
	return nil, fmt.Errorf("cannot follow %s: %w", r.path, errLogRotates)
}

// isNewest reports whether no rotation has happened between lastRotated and f.
func (r *reader) isNewest(f *file) bool {
	if !f.hasPath(r.path) {
		return false
	}
	later, err := rotatedLogs(r.path, r.lastRotated)
	return err == nil && len(later) == 0
}
