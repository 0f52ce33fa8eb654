package rolloutview

import (
	"fmt"
	"io"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

const (
	// slowStep is how long a host must need for a step, such as the stop of its old pod, until that gets a line.
	slowStep = 4 * time.Second
	// countInterval is the least time between two lines that count the ready hosts of a large fleet.
	countInterval = 10 * time.Second
)

// log prints a line with the time when something changes.
type log struct {
	io.Writer

	mu       sync.Mutex
	revision string // to which the following fields belong
	hosts    map[string]loggedHost
	printed  map[string]bool // the messages of the rollout
	ready    int             // in the last count
	counted  time.Time
	isCutOff bool // the last request has failed
}

// loggedHost is the last known phase of a host.
type loggedHost struct {
	phase phase
	began time.Time // when the log has first seen that phase
	line  string    // the last one that it has printed about the host
}

func (l *log) Show(u Update) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if u.Why == nil {
		return
	}
	now, why := time.Now(), u.Why
	say := func(text string) { l.print(nameOf(why.ObjectMeta) + ": " + text) }

	if u.Err != nil && !l.isCutOff {
		say("cannot read the progress, and retrying: " + u.Err.Error())
	}
	l.isCutOff = u.Err != nil
	if l.revision != why.Rollout.RevisionHash || l.hosts == nil {
		l.revision = why.Rollout.RevisionHash
		l.hosts = map[string]loggedHost{}
		l.printed = map[string]bool{}
		l.ready = 0
		l.counted = now
		l.print(u.headline())
	}

	for _, line := range l.hostLines(u, now) {
		say(line)
	}
	if key := report.WithoutVariables(why.Rollout.Message); isHeldUp(why.Rollout) && !l.printed[key] {
		l.printed[key] = true
		say(why.Rollout.Message)
	}
}

// hostLines returns the news about the hosts. A large fleet gets a count in place of a line for each host that is ready.
func (l *log) hostLines(u Update, now time.Time) (lines []string) {
	ready, all := countHosts(u.Why)
	isLarge := all > report.ManyHosts

	var changed []row
	for _, r := range u.rows(now) {
		if l.noteRow(r, now) && (!isLarge || r.phase != phaseReady) {
			changed = append(changed, r)
		}
	}
	for _, r := range mergeRows(changed, func(row) bool { return isLarge }) {
		hosts := daemonset.Named(r.hosts)
		if r.wave != "" {
			hosts += " (" + r.wave + ")"
		}
		lines = append(lines, hosts+": "+r.logText())
	}

	if isLarge && ready != l.ready && now.Sub(l.counted) >= countInterval {
		l.ready, l.counted = ready, now
		lines = append(lines, fmt.Sprintf("%d of %d hosts are ready", ready, all))
	}
	return lines
}

// noteRow records the phase of a host, and reports whether it needs a line.
func (l *log) noteRow(r row, now time.Time) (isNews bool) {
	name := r.hosts[0]
	h, isKnown := l.hosts[name]
	hasPassed := h.phase == phaseWatching && r.phase == phaseReady && h.line != ""
	if !isKnown || h.phase != r.phase {
		h.phase, h.began = r.phase, now
	}

	switch text := r.logText(); {
	case hasPassed:
		h.line = text // its last line has said that it is ready
	case r.phase == phaseWaiting, r.phase == phaseFailing, r.phase == phaseAnomalous:
		// The command prints the cause of a failure.
	case r.phase == phaseWatching && r.until.IsZero() && h.line != "":
		// The verdict is due.
	case r.phase.isBusy() && r.phase != phaseWatching && now.Sub(h.began) < slowStep:
		// Most steps take a moment.
	case text != h.line:
		h.line, isNews = text, true
	}
	l.hosts[name] = h
	return isNews
}

func (r row) logText() string {
	switch {
	case r.phase == phaseWatching && !r.until.IsZero():
		return r.readyText() + "; watching until " + r.until.Local().Format(time.TimeOnly)
	case r.phase == phaseWatching, r.phase == phaseReady:
		return r.readyText()
	}
	return r.text
}

// ShowsQueue is false, because each update gets its lines in its turn.
func (*log) ShowsQueue() bool { return false }

func (*log) ShowQueue([]*appsv1.DaemonSet) {}

func (l *log) End(bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hosts = nil
}

func (l *log) Conclude(why *whyinfo.Why, took time.Duration) { l.print(verdictLine(why, took)) }

func (l *log) print(line string) {
	fmt.Fprintln(cli.Escaping(l.Writer), time.Now().Format(time.TimeOnly), line)
}
