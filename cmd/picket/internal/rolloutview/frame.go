package rolloutview

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/charmbracelet/x/ansi"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/verdict"
)

const (
	// maxSingleHosts is the number of hosts up to which each host that has begun has a row of its own.
	maxSingleHosts = 8
	maxNamesWidth  = 30
	barWidth       = 12
	minWidthForBar = 60
	// A headline or a message is cut after maxTextLines lines.
	maxTextLines = 3
	// spinInterval is the time between two positions of the spinner.
	spinInterval = 125 * time.Millisecond
)

var spinner = []rune("⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏")

// frame draws the lines that a terminal shows at one moment.
type frame struct {
	width, height int
	hasColor      bool
	began, now    time.Time
	// isLast: the wait has ended, so nothing moves, and no command is suggested.
	isLast bool
}

// lines fit into the terminal, except that the last frame may scroll.
func (f frame) lines(u Update, queue []*appsv1.DaemonSet) []string {
	if u.Why == nil {
		return nil
	}
	rows := f.hostLines(u)
	if f.isLast {
		return slices.Concat(f.wrap(u.headline()), rows)
	}
	head := f.wrap(u.headline() + f.since(f.began))

	// The hosts come first, but the queue keeps a third of the room.
	foot := f.footer(u)
	room := f.height - len(head) - len(foot)
	rows = f.cut(rows, room-min(len(queue), room/3))
	others := f.cut(f.queueLines(queue), room-len(rows))
	lines := slices.Concat(head, rows, foot, others)
	return lines[:min(len(lines), f.height)]
}

// cut replaces the lines that do not fit with their number.
func (f frame) cut(lines []string, room int) []string {
	switch {
	case len(lines) <= room:
		return lines
	case room <= 0:
		return nil
	}
	return append(lines[:room-1:room-1], f.fit(fmt.Sprintf("  and %d more", len(lines)-room+1)))
}

// wrap breaks a text from the fleet into lines.
func (f frame) wrap(text string) []string {
	text = strings.Join(strings.Fields(cli.EscapeControls(text)), " ")
	lines := strings.Split(ansi.Wrap(text, f.width, ""), "\n")
	if len(lines) > maxTextLines {
		rest := strings.Join(lines[maxTextLines-1:], " ")
		lines = append(lines[:maxTextLines-1], f.fit(rest))
	}
	return lines
}

func (f frame) fit(line string) string { return ansi.Truncate(line, f.width, "…") }

func (f frame) hostLines(u Update) (lines []string) {
	rows := u.rows(f.now)
	ready, all := countHosts(u.Why)
	isLarge := all > maxSingleHosts
	if isLarge {
		rows = slices.DeleteFunc(rows, func(r row) bool { return r.phase == phaseReady })
		lines = append(lines, f.countLine(ready, all))
	}
	rows = mergeRows(rows, func(r row) bool { return isLarge || r.phase == phaseWaiting })

	namesWidth := 0
	for _, r := range rows {
		if r.phase != phaseWaiting { // these names extend into the column of the waves
			namesWidth = max(namesWidth, ansi.StringWidth(namesOf(r.hosts)))
		}
	}
	labels := make([]string, len(rows))
	labelWidth := 0
	for i, r := range rows {
		labels[i] = strings.TrimSpace(fmt.Sprintf("%-*s  %s", namesWidth, namesOf(r.hosts), r.wave))
		labelWidth = max(labelWidth, ansi.StringWidth(labels[i]))
	}

	for i, r := range rows {
		lines = append(lines, f.fit(fmt.Sprintf("  %s %-*s  %s", f.mark(r.phase), labelWidth, labels[i], f.describe(r))))
	}
	return lines
}

// countLine stands for the hosts of a large fleet that are ready.
func (f frame) countLine(ready, all int) string {
	mark := f.mark(phaseStarting)
	if ready == all {
		mark = f.mark(phaseReady)
	}
	return f.fit(fmt.Sprintf("  %s %d of %d hosts are ready  %s", mark, ready, all, bar(float64(ready)/float64(all))))
}

// namesOf lists as many hosts as fit into their column.
func namesOf(hosts []string) string {
	for n := min(len(hosts), 3); n > 0; n-- {
		names := cli.EscapeControls(strings.Join(hosts[:n], ", "))
		if n < len(hosts) {
			names += fmt.Sprintf(" and %d more", len(hosts)-n)
		}
		if len(names) <= maxNamesWidth {
			return names
		}
	}
	if len(hosts) == 1 {
		return ansi.Truncate(cli.EscapeControls(hosts[0]), maxNamesWidth, "…")
	}
	return cli.Pluralize(len(hosts), "host")
}

func (f frame) describe(r row) string {
	switch {
	case r.phase == phaseReady:
		return r.readyText()
	case f.isLast && r.phase == phaseWaiting:
		return "not updated"
	case f.isLast, !r.phase.isBusy(), r.since.IsZero():
		return r.text
	case r.phase != phaseWatching:
		return r.text + f.since(r.since)
	case !f.now.Before(r.until):
		return r.text // the verdict is due
	}

	left := r.until.Sub(f.now)
	countdown := (left + time.Second - 1).Truncate(time.Second).String() + " left"
	if f.width < minWidthForBar {
		return countdown
	}
	done := 1 - left.Seconds()/max(r.until.Sub(r.since), left).Seconds()
	return r.text + "  " + bar(done) + "  " + countdown
}

// since returns a text such as " (12s)". The time may be from the clock of a host.
func (f frame) since(t time.Time) string {
	return " (" + max(f.now.Sub(t), 0).Truncate(time.Second).String() + ")"
}

// bar shows a share from 0 to 1.
func bar(share float64) string {
	full := int(share * barWidth)
	return strings.Repeat("█", full) + strings.Repeat("░", barWidth-full)
}

func (f frame) mark(p phase) string {
	switch {
	case p == phaseReady:
		return f.paint(ansi.Green, "✓")
	case p == phaseFailing:
		return f.paint(ansi.Red, "✗")
	case p == phaseAway, p == phaseAnomalous:
		return f.paint(ansi.Yellow, "!")
	case p.isBusy() && !f.isLast:
		return f.spinner()
	}
	return "·"
}

func (f frame) spinner() string {
	step := f.now.UnixNano() / int64(spinInterval)
	return f.paint(ansi.Cyan, string(spinner[step%int64(len(spinner))]))
}

func (f frame) paint(color ansi.BasicColor, text string) string {
	if !f.hasColor {
		return text
	}
	return ansi.Style{}.ForegroundColor(color).Styled(text)
}

// footer says what the update waits for, if no host shows that, and which commands the user has.
func (f frame) footer(u Update) (lines []string) {
	why, rows := u.Why, u.rows(f.now)
	isWatching := slices.ContainsFunc(rows, func(r row) bool { return r.phase == phaseWatching })
	rowsExplain := slices.ContainsFunc(rows, func(r row) bool { return r.phase.isBusy() || r.phase == phaseFailing })

	switch {
	case u.Err != nil:
		lines = f.wrap("Cannot read the progress, and retrying: " + u.Err.Error())
	case isHeldUp(why.Rollout), !rowsExplain && why.Rollout.State != reasons.Complete:
		lines = f.wrap(why.Rollout.Message)
	}

	if r := why.Rollout; r.Command != "" {
		lines = append(lines, f.hint(report.CommandLabel(r), r.Command)...)
	}
	if why.Rollout.Undo != "" {
		lines = append(lines, f.hint("To go back", why.Rollout.Undo)...)
	}
	if why.Rollout.State == reasons.Progressing && isWatching {
		promote := "picket rollout promote ds/" + why.Name + report.NamespaceFlag(why.Namespace) + " --all"
		lines = append(lines, f.hint("To skip the wait", promote)...)
	}
	return lines
}

// hint puts a command behind its label, or else below it. It never cuts the command.
func (f frame) hint(label, command string) []string {
	command = cli.EscapeControls(command)
	if line := label + ": " + command; ansi.StringWidth(line) <= f.width {
		return []string{line}
	}
	return append([]string{f.fit(label + ":")}, strings.Split(ansi.Hardwrap("  "+command, f.width, true), "\n")...)
}

// queueLines has a line for each DaemonSet whose turn in the wait has not come. These update at the same time.
func (f frame) queueLines(queue []*appsv1.DaemonSet) (lines []string) {
	for _, ds := range queue {
		p := phaseStarting
		text := fmt.Sprintf("%d of %s updated", ds.Status.UpdatedNumberScheduled, cli.Pluralize(int(ds.Status.DesiredNumberScheduled), "host"))
		switch v := verdict.Of(ds); {
		case v.State == verdict.RolledBack:
			p, text = phaseFailing, "failed, and was rolled back"
		case v.Fails():
			p, text = phaseFailing, text+"; the update has stopped"
		case v.IsComplete():
			p = phaseReady
		case v.State.WaitsAsAsked():
			p = phaseWaiting
		}
		lines = append(lines, f.fit(f.mark(p)+" "+cli.EscapeControls(nameOf(ds.ObjectMeta))+": "+text))
	}
	return lines
}
