package main

import (
	"context"
	"io"
	"log/slog"
	"regexp"
	"sync/atomic"

	"github.com/picketd/picket/agent"
)

// logging is the agent's log. Its level and format can change while it runs.
type logging struct {
	level  slog.LevelVar
	asJSON atomic.Bool
	*slog.Logger
}

// newLogging returns a log that writes to w. The journal records the time and the priority of each line, so text lines there have no
// time of their own.
func newLogging(w io.Writer, journal bool) *logging {
	l := &logging{}
	text := &slog.HandlerOptions{Level: &l.level}
	if journal {
		text.ReplaceAttr = withoutTime
		w = journalWriter{w}
	}
	l.Logger = slog.New(&switchingHandler{
		asJSON: &l.asJSON, text: slog.NewTextHandler(w, text), json: slog.NewJSONHandler(w, &slog.HandlerOptions{Level: &l.level}),
	})
	return l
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

// journalWriter writes the priority before each line. slog writes one line at a time.
type journalWriter struct{ io.Writer }

func (j journalWriter) Write(line []byte) (int, error) {
	priority := ""
	if m := levelOfLine.FindSubmatch(line); m != nil {
		priority = priorities[string(m[1])]
	}
	if auditLine.Match(line) {
		priority = "<5>"
	}
	if _, err := j.Writer.Write(append([]byte(priority), line...)); err != nil {
		return 0, err
	}
	return len(line), nil
}

func withoutTime(groups []string, a slog.Attr) slog.Attr {
	if len(groups) == 0 && a.Key == slog.TimeKey {
		return slog.Attr{}
	}
	return a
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
