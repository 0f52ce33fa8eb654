package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

// bufferSize is the size of the buffer for one write to the file; the longest record fits.
const bufferSize = 32 << 10

// retryAfter is the time until the number of dropped lines is written again, if the container has no output meanwhile.
const retryAfter = time.Second

// logFile is the current file and its rotated predecessors. Callers hold the lock. For each read they call updateTime, addRecord for each
// record, and flush.
type logFile struct {
	sync.Mutex
	path     string
	maxSize  int64
	maxFiles int

	// file is nil while it cannot be opened; size is its length in bytes. If it could not be renamed, it may exceed maxSize by spare.
	file  *os.File
	size  int64
	spare int64
	// buffer has complete records that are not written yet; lines is the number of lines that end in it.
	buffer []byte
	lines  int
	clock  timestamper
	// midLine is true for a stream whose last record was partial. midLineWritten is the same for the records in the file.
	midLine, midLineWritten [2]bool

	// dropErr is the error of the first failed write. It is set until the log reports the dropped lines.
	dropErr error
	dropped int
	// torn: the file ends in half a record that could not be cut off.
	torn bool

	compressor    compressor
	stat          syscall.Stat_t
	lastPathCheck int64 // the log's time, in seconds, of the last check that the file is still at path
}

// newLogFile opens the file if possible. The container starts even if it is not.
func newLogFile(path string, maxSize int64, maxFiles int) *logFile {
	l := &logFile{path: path, maxSize: maxSize, maxFiles: maxFiles, buffer: make([]byte, 0, bufferSize)}
	l.compressor = compressor{log: l, work: make(chan struct{}, 1)}
	l.Lock()
	defer l.Unlock()
	_ = l.open() // flush tries again, and counts
	return l
}

// updateTime sets the time of the records that follow.
func (l *logFile) updateTime() { l.clock.set(time.Now()) }

// addRecord queues one record. If the record would make the file too long, the file is rotated first, between lines if possible.
func (l *logFile) addRecord(s stream, tag byte, text []byte) {
	n := len(recordHead) + len(text) + 1
	if len(l.buffer)+n > cap(l.buffer) {
		l.flush()
	}
	used := l.size + int64(len(l.buffer))
	if over := used + int64(n) - l.maxSize - l.spare; used > 0 && over > 0 && (l.betweenLines() || over > l.maxSize/8) {
		l.flush()
		l.rotate()
	}
	l.buffer = l.clock.appendRecord(l.buffer, s, tag, text)
	l.midLine[s] = tag == tagPartial
	if tag == tagFull {
		l.lines++
	}
}

func (l *logFile) betweenLines() bool { return !l.midLine[streamStdout] && !l.midLine[streamStderr] }

// flush writes the queued records, or drops and counts them.
func (l *logFile) flush() {
	if len(l.buffer) == 0 {
		return
	}
	err := l.ensureOpen()
	if err == nil {
		err = l.writeDropNotice()
	}
	if err == nil {
		err = l.write(l.buffer)
	}
	if err != nil {
		l.dropQueued(err)
	} else {
		l.midLineWritten = l.midLine
	}
	l.buffer, l.lines = l.buffer[:0], 0
}

// ensureOpen opens the file unless it is open and still has its name.
func (l *logFile) ensureOpen() error {
	if l.file != nil && syscall.Fstat(int(l.file.Fd()), &l.stat) == nil && l.stat.Nlink > 0 && !l.wasMoved() {
		l.size = l.stat.Size // the file may have been truncated
		return nil
	}
	return l.open()
}

// wasMoved reports whether the open file, described by stat, is no longer the one at path. It checks once for each second of the
// log.
func (l *logFile) wasMoved() bool {
	if l.lastPathCheck == l.clock.second {
		return false
	}
	l.lastPathCheck = l.clock.second
	var there syscall.Stat_t
	return syscall.Lstat(l.path, &there) != nil || there.Ino != l.stat.Ino || there.Dev != l.stat.Dev
}

// open opens the file for appending, and repairs its end: a logger that was killed may have left half a record.
func (l *logFile) open() error {
	l.closeFile()
	if err := os.MkdirAll(filepath.Dir(l.path), 0o755); err != nil {
		return err
	}
	f, err := openRegular(l.path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o640)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		f.Close()
		return err
	}
	l.file, l.size = f, info.Size()
	l.repairTail()
	return nil
}

// repairTail repairs the end of the file after a logger was killed: it adds a newline to half a record, or cuts it off if its head is not
// complete.
func (l *logFile) repairTail() {
	tail := make([]byte, min(l.size, int64(len(recordHead))))
	if _, err := l.file.ReadAt(tail, l.size-int64(len(tail))); err != nil {
		return // if it cannot be read, treat it as complete
	}
	extra := len(tail) - 1 - bytes.LastIndexByte(tail, '\n')
	if extra == len(recordHead) {
		l.torn = true
		_ = l.finishTornRecord() // the next write tries again
	} else if extra > 0 && l.file.Truncate(l.size-int64(extra)) == nil {
		l.size -= int64(extra)
	}
}

// finishTornRecord writes a newline after the half record at the end of the file, if there is one.
func (l *logFile) finishTornRecord() error {
	if !l.torn {
		return nil
	}
	n, err := l.file.Write([]byte{'\n'})
	l.size += int64(n)
	l.torn = err != nil
	return err
}

func (l *logFile) closeFile() {
	if l.file != nil {
		l.file.Close()
	}
	l.file, l.size, l.torn = nil, 0, false
}

// write appends all of data or, if possible, nothing.
func (l *logFile) write(data []byte) error {
	if err := l.finishTornRecord(); err != nil {
		return err
	}
	n, err := l.file.Write(data)
	if err != nil && n > 0 && l.file.Truncate(l.size) == nil {
		return err
	}
	l.size += int64(n)
	l.torn = err != nil && n > 0
	return err
}

// dropQueued counts the queued lines as lost.
func (l *logFile) dropQueued(err error) {
	if l.dropErr == nil {
		l.dropErr = err
		if in, ok := errors.AsType[*fs.PathError](err); ok {
			l.dropErr = in.Err // the reader knows the path
		}
		time.AfterFunc(retryAfter, l.retryDropNotice)
	}
	l.dropped += l.lines
	l.midLine = l.midLineWritten
}

// retryDropNotice writes the number of dropped lines while the container has no output.
func (l *logFile) retryDropNotice() {
	l.Lock()
	defer l.Unlock()
	if l.dropErr == nil {
		return
	}
	l.updateTime()
	if l.ensureOpen() != nil || l.writeDropNotice() != nil {
		time.AfterFunc(retryAfter, l.retryDropNotice)
	}
}

// writeDropNotice writes how many lines were lost. Before that, it completes the lines whose end was lost.
func (l *logFile) writeDropNotice() error {
	if l.dropErr == nil {
		return nil
	}
	var text []byte
	for s, open := range l.midLineWritten {
		if open {
			text = l.clock.appendRecord(text, stream(s), tagFull, nil)
		}
	}
	lost := max(l.dropped, 1) // it may have been only a part of one long line
	notice := fmt.Sprintf("picket-logger: %d lines were dropped: %v", lost, l.dropErr)
	text = l.clock.appendRecord(text, streamStderr, tagFull, []byte(notice))
	if err := l.write(text); err != nil {
		return err
	}
	l.dropped, l.dropErr, l.midLineWritten = 0, nil, [2]bool{}
	return nil
}

// close closes the log, after a last try to write the number of dropped lines.
func (l *logFile) close() {
	l.compressor.stop()
	l.Lock()
	defer l.Unlock()
	l.updateTime()
	if l.dropErr != nil && l.ensureOpen() == nil {
		_ = l.writeDropNotice() // nothing can be done about an error
	}
	l.closeFile()
}
