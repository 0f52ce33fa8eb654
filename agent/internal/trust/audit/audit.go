// Package audit writes the audit log, and counts the lines that it could not write.
package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/file"
)

// Handler is the handler of the audit log. It writes to audit.file or else to the agent's log, regardless of log.level. It numbers the
// lines since the agent started, including lost lines, so that gaps are visible.
type Handler struct {
	*auditCount
	next     slog.Handler
	fallback slog.Handler // receives the lines that cannot be written to the file; nil without a file
}

type auditCount struct {
	mu      sync.Mutex
	lines   uint64
	missing uint64 // lines lost since the last successful write
	total   prometheus.Counter
	warn    func(reason string, err error)
}

// NewLogger returns the agent's audit log. missing counts the lines that could not be written; trouble is called for the first of a series.
func NewLogger(log *slog.Logger, path, format string, missing prometheus.Counter, trouble func(reason string, err error)) *slog.Logger {
	h := Handler{auditCount: &auditCount{total: missing, warn: trouble}, next: log.Handler()}
	if path != "" {
		file := &auditFile{path: path}
		h.fallback, h.next = h.next, slog.NewTextHandler(file, nil)
		if format == "json" {
			h.next = slog.NewJSONHandler(file, nil)
		}
	}
	return slog.New(h)
}

// Enabled returns true: log.level does not apply to the audit log.
func (h Handler) Enabled(context.Context, slog.Level) bool { return true }

// Handle writes one line, regardless of the level of the underlying handler.
func (h Handler) Handle(ctx context.Context, r slog.Record) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lines++
	r.AddAttrs(slog.Uint64("seq", h.lines))
	line := r.Clone()
	if h.missing > 0 {
		line.AddAttrs(slog.Uint64("missing", h.missing))
	}
	err := h.next.Handle(ctx, line)
	if err == nil {
		h.missing = 0
		return nil
	}
	h.missing++
	h.total.Inc()
	if h.missing == 1 {
		h.warn(reasons.AuditLogFailed, fmt.Errorf("cannot write the audit log: %w", err))
	}
	if h.fallback != nil {
		return h.fallback.Handle(ctx, r)
	}
	return err
}

// Resume writes a line with the number of missing lines, if there are any. It returns an error while the log cannot be written.
func (h Handler) Resume() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.missing == 0 {
		return nil
	}
	r := slog.NewRecord(time.Now(), slog.LevelInfo, "audit", 0)
	r.Add("auditing", "resumes", "seq", h.lines+1, "missing", h.missing)
	if err := h.next.Handle(context.Background(), r); err != nil {
		return fmt.Errorf("cannot write the audit log (audit.file): %w", err)
	}
	h.lines, h.missing = h.lines+1, 0
	return nil
}

// WithAttrs implements slog.Handler.
func (h Handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return h.mapHandlers(func(to slog.Handler) slog.Handler { return to.WithAttrs(attrs) })
}

// WithGroup implements slog.Handler.
func (h Handler) WithGroup(name string) slog.Handler {
	return h.mapHandlers(func(to slog.Handler) slog.Handler { return to.WithGroup(name) })
}

func (h Handler) mapHandlers(change func(slog.Handler) slog.Handler) slog.Handler {
	h.next = change(h.next)
	if h.fallback != nil {
		h.fallback = change(h.fallback)
	}
	return h
}

// auditFile appends lines to a file that only root can read. It reopens the file for each line: logrotate may have moved the file, and a
// missing directory may have been restored.
type auditFile struct {
	path string
	disk file.Guard
}

// writeTimeout is how long a request waits for a disk that hangs. The line then counts as missing.
const writeTimeout = 5 * time.Second

func (f *auditFile) Write(line []byte) (int, error) {
	line = bytes.Clone(line) // the write may outlast this call
	err := f.disk.Do(writeTimeout, func() error { return appendLine(f.path, line) })
	if errors.Is(err, file.ErrHangs) {
		err = fmt.Errorf("%s: %w", f.path, err)
	}
	if err != nil {
		return 0, err
	}
	return len(line), nil
}

func appendLine(path string, line []byte) (err error) {
	// O_NONBLOCK: a pipe without a reader must not block requests.
	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY|syscall.O_NONBLOCK, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", path)
	}
	if _, err = f.Write(line); err != nil {
		err = errors.Join(err, f.Truncate(info.Size())) // the disk is full: a partial line would corrupt the next line
	}
	return err
}
