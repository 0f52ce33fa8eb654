package agentlog

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"
)

// Copy writes the lines that the options select, as for a container. Previous selects the previous run of picketd; without it all runs are
// included. With Follow it calls w.Write at least once before it waits, and continues until ctx ends.
func (l *Log) Copy(ctx context.Context, opts *corev1.PodLogOptions, w io.Writer) error {
	s := l.snapshot()
	defer s.close()
	p := newPrinter(opts, w)
	err := s.print(opts, p)
	s.close() // a follower must not keep the space of rotated files
	if err == nil && opts.Follow && !opts.Previous {
		if _, err = w.Write(nil); err == nil {
			err = l.follow(ctx, s.next, p)
		}
	}
	if errors.Is(err, errLimit) {
		err = nil
	}
	return errors.Join(err, p.out.Flush())
}

func (l *Log) follow(ctx context.Context, next int, p *printer) error {
	for {
		var records [][]byte
		l.mu.Lock()
		records, next = l.recordsFrom(next, "they were written faster than this client reads")
		added := l.added
		l.mu.Unlock()
		for _, record := range records {
			if at, line, _ := parseRecord(record); p.selects(at, line) {
				if err := p.print(record); err != nil {
					return err
				}
			}
		}
		if err := p.out.Flush(); err != nil {
			return err
		}
		select {
		case <-added:
		case <-ctx.Done():
			return nil
		}
	}
}

// parseRecord returns the time of a record, and its line without the line break. ok is false if the record is damaged.
func parseRecord(record []byte) (at time.Time, line []byte, ok bool) {
	stamp, line, found := bytes.Cut(record, []byte(" "))
	at, err := time.Parse(time.RFC3339Nano, string(stamp))
	return at, bytes.TrimSuffix(line, []byte("\n")), found && err == nil && len(stamp) == len(timeFormat) && bytes.HasSuffix(line, []byte("\n"))
}

// snapshot is the whole log at one moment.
type snapshot struct {
	files  []storedFile
	memory [][]byte // the records after those in files
	next   int      // the number of the first record after the snapshot
}

// snapshot returns only the records in memory, after a notice, if the files cannot be opened.
func (l *Log) snapshot() *snapshot {
	s, err := &snapshot{}, errors.New("the disk does not respond")
	select {
	case l.disk <- struct{}{}:
		defer func() { <-l.disk }()
		s.files, err = l.files.open()
	case <-time.After(diskWait):
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		s.memory, s.next = l.recordsFrom(l.saved, lostUnsaved)
		return s
	}
	s.close()
	s.memory, s.next = l.recordsFrom(l.first, "")
	s.memory = slices.Insert(s.memory, 0, newRecord(time.Now(), fmt.Appendf(nil, "[earlier lines cannot be read: %v]", err)))
	return s
}

func (s *snapshot) close() {
	for _, f := range s.files {
		_ = f.Close() // it was only read
	}
	s.files, s.memory = nil, nil
}

// each calls visit for every intact record. The record is valid only during the call.
func (s *snapshot) each(visit func(record []byte, at time.Time, line []byte) error) error {
	var sources []io.Reader
	for _, f := range s.files {
		sources = append(sources, io.NewSectionReader(f, 0, f.size))
	}
	in := bufio.NewReaderSize(nil, 2*maxLine)
	for _, source := range append(sources, bytes.NewReader(slices.Concat(s.memory...))) {
		in.Reset(source)
		for {
			record, err := in.ReadSlice('\n')
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
				return fmt.Errorf("cannot read picketd's log: %w", err)
			}
			if at, line, ok := parseRecord(record); ok {
				if err := visit(record, at, line); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// print reads the snapshot twice, first to count the lines, so that a tail needs no memory.
func (s *snapshot) print(opts *corev1.PodLogOptions, p *printer) error {
	var total, previous, current int // selected lines: all, and those before the last two starts
	hasPrevious, hasRecords := false, false
	err := s.each(func(_ []byte, at time.Time, line []byte) error {
		if len(line) == 0 {
			previous, current, hasPrevious = current, total, hasRecords
		} else if p.selects(at, line) {
			total++
		}
		hasRecords = true
		return nil
	})
	if err != nil {
		return err
	}
	from, to := 0, total
	if opts.Previous {
		from, to = previous, current
		if !hasPrevious {
			return apierrors.NewBadRequest("the log has no lines of a previous run of picketd")
		}
	}
	from = max(from, to-int(min(ptr.Deref(opts.TailLines, math.MaxInt32), math.MaxInt32)))
	n := 0
	return s.each(func(record []byte, at time.Time, line []byte) error {
		if !p.selects(at, line) {
			return nil
		}
		n++
		if n <= from || n > to {
			return nil
		}
		return p.print(record)
	})
}

var errLimit = errors.New("limitBytes is reached")

// printer applies the options that concern single lines.
type printer struct {
	out        *bufio.Writer
	since      time.Time
	timestamps bool
	remaining  int64 // bytes
}

func newPrinter(opts *corev1.PodLogOptions, w io.Writer) *printer {
	p := &printer{out: bufio.NewWriterSize(w, 32<<10), timestamps: opts.Timestamps, remaining: ptr.Deref(opts.LimitBytes, math.MaxInt64)}
	if opts.SinceTime != nil {
		p.since = opts.SinceTime.Time
	}
	if opts.SinceSeconds != nil {
		p.since = time.Now().Add(-time.Duration(min(*opts.SinceSeconds, math.MaxInt32)) * time.Second)
	}
	return p
}

func (p *printer) selects(at time.Time, line []byte) bool {
	return len(line) > 0 && !at.Before(p.since)
}

func (p *printer) print(record []byte) error {
	if !p.timestamps {
		record = record[len(timeFormat)+1:]
	}
	n, err := p.out.Write(record[:min(int64(len(record)), p.remaining)])
	p.remaining -= int64(n)
	if err == nil && p.remaining == 0 {
		return errLimit
	}
	return err
}
