// Package rolloutview shows the progress of updates while a command waits for them: in place in a terminal, and elsewhere as a log. It
// sends no requests.
package rolloutview

import (
	"fmt"
	"io"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// Update is the state of the update that a command waits for.
type Update struct {
	// Why may lack the hosts that are up to date.
	Why *whyinfo.Why
	// Change is the entry of the revision in the history; zero if it is unknown.
	Change history.Change
	// Err is why the last request has failed, so that Why is outdated.
	Err error
}

// Display shows one update after another. It is safe for concurrent use.
type Display interface {
	// Write prints whole lines that stay, such as warnings.
	io.Writer
	// Show replaces the state of the update.
	Show(Update)
	// ShowQueue replaces the DaemonSets that the command waits for next. It has no effect unless ShowsQueue.
	ShowQueue([]*appsv1.DaemonSet)
	ShowsQueue() bool
	// End leaves the last state of the update, or with isBrief only what Write has printed. The next call of Show begins another update.
	End(isBrief bool)
	// Conclude prints the verdict about an update that has succeeded. took is 0 if the command has not waited for it.
	Conclude(why *whyinfo.Why, took time.Duration)
}

// nameOf omits the namespace that most users have.
func nameOf(object metav1.ObjectMeta) string {
	if object.Namespace == metav1.NamespaceDefault {
		return object.Name
	}
	return object.Namespace + "/" + object.Name
}

// headline returns "web: image web:1 -> web:2, on 3 hosts".
func (u Update) headline() string {
	change := strings.Join(u.Change.Changed, "; ")
	if change == "" {
		change = fmt.Sprint("revision ", u.Why.Rollout.Revision)
	}
	_, all := countHosts(u.Why)
	return nameOf(u.Why.ObjectMeta) + ": " + change + ", on " + cli.Pluralize(all, "host")
}

// verdictLine returns "web runs revision 4 on 3 of 3 hosts (2m14s)".
func verdictLine(why *whyinfo.Why, took time.Duration) string {
	ready, all := countHosts(why)
	line := fmt.Sprintf("%s runs revision %d on %d of %s", nameOf(why.ObjectMeta), why.Rollout.Revision, ready, cli.Pluralize(all, "host"))
	if took > 0 {
		line += " (" + formatTook(took) + ")"
	}
	return line
}

// countHosts returns how many hosts have an available pod of the revision, and how many should.
func countHosts(why *whyinfo.Why) (ready, all int) {
	for _, h := range why.Hosts {
		if !h.Placed {
			continue
		}
		all++
		if h.Current && h.State == reasons.Available {
			ready++
		}
	}
	return ready + why.Omitted, all + why.Omitted
}

// isHeldUp reports whether the message of a rollout says more than the states of its hosts.
func isHeldUp(r whyinfo.Rollout) bool {
	return r.State == reasons.Blocked || r.State == reasons.Paused || r.State == reasons.Delayed
}

// formatTook rounds to seconds, or below one second to tenths.
func formatTook(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprintf("%.1fs", max(d.Seconds(), 0.1))
	}
	return d.Round(time.Second).String()
}
