package main

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"regexp"
	"sync/atomic"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/internal/sys/agentlog"
)

// logging is the agent's log. Its level and format can change while it runs.
type logging struct {
	level  slog.LevelVar
	asJSON atomic.Bool
	stored atomic.Pointer[agentlog.Log] // receives a copy of each line; nil before store
	*slog.Logger
}

// newLogging returns a log that writes to w. The journal records the time and the priority of each line, so text lines there have no
// time of their own.
func newLogging(w io.Writer, journal bool) *logging {
	l := &logging{}
	if journal {
		w = journalWriter{w}
	}
	w = storingWriter{w, &l.stored}
	options := &slog.HandlerOptions{Level: &l.level}
	l.Logger = slog.New(&switchingHandler{asJSON: &l.asJSON, text: slog.NewTextHandler(w, options), json: slog.NewJSONHandler(w, options)})
	return l
}

// store also writes all further lines, and the output of a crash, to a directory. The caller closes the result.
func (l *logging) store(dir string) *agentlog.Log {
	stored := agentlog.Open(dir)
	l.stored.Store(stored)
	if err := stored.CaptureCrash(); err != nil {
		l.Warn("picket logs will not show a crash of this run", "error", err)
	}
	return stored
}

// storingWriter copies each line to the stored log, if there is one.
type storingWriter struct {
	io.Writer
	stored *atomic.Pointer[agentlog.Log]
}

func (s storingWriter) Write(line []byte) (int, error) {
	if stored := s.stored.Load(); stored != nil {
		_, _ = stored.Write(line) // it never fails
	}
	return s.Writer.Write(line)
}

// configure applies a configuration that has been checked.
func (l *logging) configure(cfg agent.LogConfig) {
	var level slog.Level
	if level.UnmarshalText([]byte(cfg.Level)) == nil {
		l.level.Set(level)
	}
	l.asJSON.Store(cfg.Format == "json")
}

// priorities are the prefixes that give lines their priority in the journal, so that `journalctl -p warning` shows the agent's
// warnings. Lines of the audit log are the only notices (5), so that `journalctl PRIORITY=5` selects them.
var priorities = map[string]string{"DEBUG": "<7>", "INFO": "<6>", "WARN": "<4>", "ERROR": "<3>"}

var (
	levelOfLine = regexp.MustCompile(`^(?:level=|{"time":"[^"]*","level":")([A-Z]+)`)
	auditLine   = regexp.MustCompile(`^(?:level=INFO msg=(?:audit|portforward) |{"time":"[^"]*","level":"INFO","msg":"(?:audit|portforward)",)`)
)

// journalWriter writes the priority before each line, and removes the time from text lines. slog writes one line at a time.
type journalWriter struct{ io.Writer }

func (j journalWriter) Write(line []byte) (int, error) {
	length, priority := len(line), ""
	if bytes.HasPrefix(line, []byte(slog.TimeKey+"=")) {
		_, line, _ = bytes.Cut(line, []byte(" "))
	}
	if m := levelOfLine.FindSubmatch(line); m != nil {
		priority = priorities[string(m[1])]
	}
	if auditLine.Match(line) {
		priority = "<5>"
	}
	if _, err := j.Writer.Write(append([]byte(priority), line...)); err != nil {
		return 0, err
	}
	return length, nil
}

// switchingHandler has a handler for each format, so that loggers that were created before a change of the format follow it too.
type switchingHandler struct {
	asJSON     *atomic.Bool
	text, json slog.Handler
}

func (h *switchingHandler) current() slog.Handler {
	if h.asJSON.Load() {
		return h.json
	}
	return h.text
}

func (h *switchingHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.current().Enabled(ctx, level)
}

func (h *switchingHandler) Handle(ctx context.Context, r slog.Record) error {
	return h.current().Handle(ctx, r)
}

func (h *switchingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &switchingHandler{asJSON: h.asJSON, text: h.text.WithAttrs(attrs), json: h.json.WithAttrs(attrs)}
}

func (h *switchingHandler) WithGroup(name string) slog.Handler {
	return &switchingHandler{asJSON: h.asJSON, text: h.text.WithGroup(name), json: h.json.WithGroup(name)}
}
