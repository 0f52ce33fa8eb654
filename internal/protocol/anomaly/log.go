package anomaly

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// A pod keeps logging errors if it logs at least minErrors, at more than errorFactor times the old pod's rate.
	minErrors   = 3
	errorFactor = 2
	// Output is debug output without levels if it has grown by verboseFactor, and fewer than one in verboseFactor lines look like errors.
	verboseFactor = 10
	// A Log keeps keptLines lines. Only the first maxLine bytes of a line are read.
	keptLines = 5
	maxLine   = 400
	// traceTime is how soon after an error the lines of its stack trace are written.
	traceTime = 250 * time.Millisecond
)

// Second counts the lines of one second, without debug and trace lines.
type Second struct {
	Unix           int64
	Errors, Others int `json:",omitempty"`
	// Warnings counts those of the Errors whose own level is not error or worse.
	Warnings int `json:",omitempty"`
}

// Log summarizes the output of a pod between two times, or says why it cannot be read.
type Log struct {
	From, To   time.Time `json:",omitzero"`
	Seconds    []Second  `json:",omitempty"` // oldest first
	LastErrors []string  `json:"-"`
	Problem    string    `json:",omitempty"`

	head traceHead // zero unless the last line was an error, or a part of its stack trace
}

// traceHead is an error that a stack trace may follow.
type traceHead struct {
	at       time.Time
	isStated bool // it has a level, so the daemon's next message has one too
}

// isContinuedBy reports whether a line without a level belongs to the error.
func (h traceHead) isContinuedBy(at time.Time, line string) bool {
	isIndented := strings.HasPrefix(line, " ") || strings.HasPrefix(line, "\t")
	return at.Sub(h.at).Abs() <= traceTime && (h.isStated || isIndented)
}

// Add counts a line. The lines of several containers need not be in order.
func (l *Log) Add(at time.Time, line string) {
	line = line[:min(len(line), maxLine)]
	kind, isStated := levelOf(line)
	if !isStated && l.head.isContinuedBy(at, line) {
		return
	}
	l.head = traceHead{}
	if kind == levelDebug {
		return
	}
	i, found := l.search(at)
	if !found {
		l.Seconds = slices.Insert(l.Seconds, i, Second{Unix: at.Unix()})
	}
	if kind < levelWarning {
		l.Seconds[i].Others++
		return
	}
	l.head = traceHead{at, isStated}
	if kind == levelWarning {
		l.Seconds[i].Warnings++
	}
	l.Seconds[i].Errors++
	kept := l.LastErrors[max(0, len(l.LastErrors)-keptLines+1):]
	l.LastErrors = append(slices.Clip(kept), strings.Clone(strings.TrimSpace(line))) // a Result may share the earlier list
}

// Advance records that all lines up to now were added, and drops those beyond the Retention.
func (l *Log) Advance(now time.Time) {
	*l = l.since(now.Add(-Retention))
	l.To = now
}

func (l Log) search(at time.Time) (int, bool) {
	return slices.BinarySearchFunc(l.Seconds, at.Unix(), func(s Second, unix int64) int { return int(s.Unix - unix) })
}

func (l Log) since(start time.Time) Log {
	if start.After(l.From) {
		l.From = start
	}
	first, _ := l.search(l.From)
	l.Seconds = l.Seconds[first:]
	return l
}

// withoutWarnings returns the log with only the errors whose own level is error or worse.
func (l Log) withoutWarnings() Log {
	l.Seconds = slices.Clone(l.Seconds)
	for i, s := range l.Seconds {
		l.Seconds[i] = Second{Unix: s.Unix, Errors: s.Errors - s.Warnings, Others: s.Others}
	}
	return l
}

// tally has the rates of a log per minute, and the course of its errors.
type tally struct {
	errorRate, otherRate float64
	errors               int
	first, last          time.Time
	longestGap           time.Duration
}

// tally returns nil if the log covers no time.
func (l Log) tally() *tally {
	minutes := l.To.Sub(l.From).Minutes()
	if minutes <= 0 || l.Problem != "" {
		return nil
	}
	t := &tally{}
	for _, s := range l.Seconds {
		t.otherRate += float64(s.Others) / minutes
		if s.Errors == 0 {
			continue
		}
		at := time.Unix(s.Unix, 0)
		if t.errors == 0 {
			t.first, t.last = at, at
		}
		t.errors, t.longestGap, t.last = t.errors+s.Errors, max(t.longestGap, at.Sub(t.last)), at
	}
	t.errorRate = float64(t.errors) / minutes
	return t
}

func (t *tally) rate() *float64 {
	if t == nil {
		return nil
	}
	return &t.errorRate
}

// hasEnded reports whether the next error is overdue, even for a daemon that doubles its pauses.
func (t *tally) hasEnded(now time.Time) bool {
	return now.Sub(t.last) > max(minErrorSpan, 2*t.longestGap+Interval)
}

// compareLogs lets only lines hold whose own level is error or worse. Healthy daemons log warnings and words such as "error" all the time.
func compareLogs(oldLog, newLog Log) Signal {
	all := compareErrors(oldLog, newLog, "warnings or lines that look like errors")
	if stated := compareErrors(oldLog.withoutWarnings(), newLog.withoutWarnings(), "errors"); stated.Verdict == Anomaly {
		return all.withAnomaly(stated.Message, "keeps logging errors")
	}
	all.WarnsOnly = all.Verdict == Anomaly
	return all
}

// warnsSlowly reports whether the new pod repeats warnings that may be too few to be an anomaly. Prometheus logs a failed delivery once in
// a minute, so the first warning may be from before the end of the start.
func warnsSlowly(oldLog, newLog Log, startEnd time.Time) bool {
	old, all := oldLog.tally(), newLog.tally()
	if old == nil || all == nil {
		return false
	}
	repeats := all.last.Sub(all.first) >= minErrorSpan && all.last.After(startEnd)
	isNew := all.errorRate > errorFactor*old.errorRate
	return repeats && isNew && !all.hasEnded(newLog.To)
}

// compareErrors compares the Errors of two logs. what names these lines.
func compareErrors(oldLog, newLog Log, what string) Signal {
	old, recent := oldLog.tally(), newLog.tally()
	s := Signal{Old: old.rate(), New: recent.rate()}
	switch problem := problemOf(oldLog.Problem, newLog.Problem); {
	case problem != "":
		return s.with(NotCompared, problem)
	case old == nil:
		return s.with(NotCompared, oldTooShort)
	case newLog.To.Sub(newLog.From) < minErrorSpan:
		return s.with(NotCompared, newTooShort)
	}
	switch span := recent.last.Sub(recent.first); {
	case recent.errors < minErrors, span < minErrorSpan, recent.errorRate <= errorFactor*old.errorRate:
		return s.with(Normal, "")
	case recent.hasEnded(newLog.To):
		return s.with(Normal, "the errors have ended")
	case recent.otherRate > verboseFactor*max(old.otherRate, recent.errorRate):
		return s.with(NotCompared, "the new pod logs much more of everything, as with debug output")
	default:
		return s.with(Anomaly, fmt.Sprintf("the new pod has been logging %s for %s", what, span))
	}
}
