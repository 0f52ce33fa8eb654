// Package agentlog keeps the most recent lines of picketd's log in files, so that the API can serve them with or without a journal, and
// after a restart. A disk that is full, broken or slow does not stop the agent: the newest lines then stay in memory.
//
// A record is a time, a space and one line of the log. A record with an empty line marks a start of picketd.
package agentlog

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// maxLine and maxRecent bound one line, and the records in memory, in bytes.
	maxLine   = 16 << 10
	maxRecent = 256 << 10
	// saveWait is how long Write waits for the disk. Without a wait, a crash would lose the lines that explain it.
	saveWait = 20 * time.Millisecond
	// diskWait is how long a reader, and Close, wait for a disk that hangs.
	diskWait      = 2 * time.Second
	retryInterval = 10 * time.Second
	timeFormat    = "2006-01-02T15:04:05.000000000Z"
)

// Log is the stored log of one agent. It is safe for concurrent use.
type Log struct {
	files files
	disk  chan struct{} // a lock with a timeout: its holder may use the files. It is acquired before mu.
	wake  chan struct{}
	stop  chan struct{}
	done  chan struct{}

	mu sync.Mutex
	// Records are numbered from 0. recent has those from first on, and those before saved are in the files or lost.
	recent       [][]byte
	first, saved int
	size         int           // of recent, in bytes
	added        chan struct{} // closed at the next record
	attempted    chan struct{} // closed after an attempt to save all present records
	slow         bool          // a Write has timed out since the last attempt
	err          error         // of the last attempt
}

// Open continues the log in a directory, and appends the output of a crash of the previous run. Err reports a directory that is unusable.
func Open(dir string) *Log {
	l := &Log{
		files: files(dir), disk: make(chan struct{}, 1), wake: make(chan struct{}, 1), stop: make(chan struct{}), done: make(chan struct{}),
		added: make(chan struct{}), attempted: make(chan struct{}),
	}
	output, at := l.files.readCrash()
	for line := range bytes.Lines(output) {
		line = bytes.TrimSuffix(line, []byte("\n"))
		if len(line) > 0 {
			l.add(at, line)
		}
	}
	l.add(time.Now(), nil)
	l.save()
	go l.run()
	return l
}

// Write adds one line. It never fails.
func (l *Log) Write(line []byte) (int, error) {
	attempted, slow := l.add(time.Now(), bytes.TrimSuffix(line, []byte("\n")))
	chans.Signal(l.wake)
	if !slow {
		select {
		case <-attempted:
		case <-time.After(saveWait):
			l.mu.Lock()
			l.slow = true
			l.mu.Unlock()
		}
	}
	return len(line), nil
}

func (l *Log) add(at time.Time, line []byte) (attempted <-chan struct{}, slow bool) {
	record := newRecord(at, line)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recent, l.size = append(l.recent, record), l.size+len(record)
	for l.size > maxRecent {
		l.size -= len(l.recent[0])
		l.recent[0] = nil
		l.recent, l.first = l.recent[1:], l.first+1
	}
	close(l.added)
	l.added = make(chan struct{})
	return l.attempted, l.slow
}

func newRecord(at time.Time, line []byte) []byte {
	end := "\n"
	if len(line) > maxLine {
		line, end = line[:maxLine], " [truncated]\n"
	}
	return slices.Concat([]byte(at.UTC().Format(timeFormat)+" "), line, []byte(end))
}

// recordsFrom returns the records from a number on, and the number of the next record. A notice replaces the records that are no longer in
// memory. The caller holds mu.
func (l *Log) recordsFrom(number int, whyLost string) (records [][]byte, next int) {
	if lost := l.first - number; lost > 0 {
		at, _, _ := parseRecord(l.recent[0])
		records = append(records, newRecord(at, fmt.Appendf(nil, "[%d lines are missing: %s]", lost, whyLost)))
	}
	return append(records, l.recent[max(0, number-l.first):]...), l.first + len(l.recent)
}

const lostUnsaved = "picketd could not write them to the disk"

func (l *Log) run() {
	defer close(l.done)
	for {
		var retry <-chan time.Time
		if l.Err() != nil {
			retry = time.After(retryInterval)
		}
		select {
		case <-l.wake:
		case <-retry:
		case <-l.stop:
			l.save()
			return
		}
		l.save()
	}
}

// save appends the unsaved records to the files.
func (l *Log) save() {
	l.disk <- struct{}{}
	defer func() { <-l.disk }()
	l.mu.Lock()
	records, next := l.recordsFrom(l.saved, lostUnsaved)
	attempted := l.attempted
	l.attempted = make(chan struct{})
	l.mu.Unlock()
	defer close(attempted)

	err := l.files.append(records)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.err, l.slow = err, false
	if err == nil {
		l.saved = next
	}
}

// Err returns why the newest lines are only in memory, or nil.
func (l *Log) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// Close saves the remaining lines, unless the disk hangs.
func (l *Log) Close() {
	close(l.stop)
	select {
	case <-l.done:
	case <-time.After(diskWait):
	}
}
