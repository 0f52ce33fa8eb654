package gossip

import (
	"context"
	"log"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

// memberlistLevels are the prefixes of memberlist's log lines.
var memberlistLevels = map[string]slog.Level{
	"[DEBUG]": slog.LevelDebug, "[INFO]": slog.LevelInfo, "[WARN]": slog.LevelWarn, "[ERR]": slog.LevelError, "[ERROR]": slog.LevelError,
}

// refusalPrefixes identify log lines about refused traffic, which memberlist reports in no other way. Tests produce all of them.
var refusalPrefixes = []string{
	"Decrypt packet failed", "discarding packet with unacceptable label", "discarding stream with unacceptable label",
	"failed to receive", "Failed to decode", "Failed to decompress", "Failed to read remote state", "Failed to receive user message",
	"cannot decode label", "label header cannot be empty", "msg type", "missing message type", "Received invalid msgType",
	"Got invalid checksum", "Compound request had", "Ignoring an alive message", "Failed push/pull merge",
}

const (
	// maxLinesPerKind bounds the lines of one kind per logLimitWindow, because anyone who can send packets can cause them.
	maxLinesPerKind = 10
	logLimitWindow  = time.Minute
	// maxLineKinds bounds the kinds that are counted.
	maxLineKinds = 256
)

// Logger forwards memberlist's log to slog with its levels, and calls refused for lines about refused traffic.
func Logger(to *slog.Logger, refused func()) *log.Logger {
	return log.New(&logWriter{to: to, refused: refused, kinds: map[string]*lineKind{}}, "", 0)
}

type logWriter struct {
	to      *slog.Logger
	refused func()

	mu    sync.Mutex
	kinds map[string]*lineKind
}

// lineKind counts lines with the same prefix.
type lineKind struct {
	since            time.Time
	seen, suppressed int
}

func (l *logWriter) Write(b []byte) (int, error) {
	line := strings.TrimSpace(string(b))
	level := slog.LevelInfo
	if mark, rest, found := strings.Cut(line, " "); found {
		if marked, known := memberlistLevels[mark]; known {
			level, line = marked, rest
		}
	}
	line = strings.TrimPrefix(line, "memberlist: ")
	if isRefusal(line) {
		l.refused()
	}
	if hidden, shown := l.shouldLog(line, time.Now()); shown {
		args := []any{"from", "memberlist"}
		if hidden > 0 {
			args = append(args, "likeIt", hidden)
		}
		l.to.Log(context.Background(), level, line, args...)
	}
	return len(b), nil
}

// isRefusal reports whether a line is about refused traffic that Guard has not already counted.
func isRefusal(line string) bool {
	return !strings.Contains(line, errRefusedStream.Error()) &&
		slices.ContainsFunc(refusalPrefixes, func(start string) bool { return strings.HasPrefix(line, start) })
}

// shouldLog reports whether to log a line, and how many lines of its kind were suppressed in the previous window.
func (l *logWriter) shouldLog(line string, now time.Time) (hidden int, shown bool) {
	kind := line[:min(len(line), 24)]
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.kinds[kind]
	if k == nil {
		if len(l.kinds) >= maxLineKinds {
			clear(l.kinds)
		}
		k = &lineKind{since: now}
		l.kinds[kind] = k
	}
	if now.Sub(k.since) >= logLimitWindow {
		hidden = k.suppressed
		*k = lineKind{since: now}
	}
	k.seen++
	if k.seen > maxLinesPerKind {
		k.suppressed++
		return 0, false
	}
	return hidden, true
}
