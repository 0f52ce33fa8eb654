package statuscmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
)

// printWhy prints the result as text: a line for each host, or if there are many and wide is not set, for each group of them.
func printWhy(why *whyinfo.Why, wide bool, now time.Time, out io.Writer) error {
	text := "daemonset.apps/" + why.Name + ": " + why.Rollout.Message + "\n"
	if why.Rollout.Command != "" {
		text += report.NextCommand(why.Rollout) + "\n"
	}
	for _, i := range why.Images {
		if !lacksRegistry(i) {
			text += describeImage(i)
		}
	}
	if len(why.Settings) > 0 {
		text += "Protected: " + protect.Describe(why.Settings) + "\n"
	}
	if why.Window.Message != "" && why.Rollout.State != reasons.WaitingForWindow {
		text += "Window: " + why.Window.Message + "\n"
	}
	if c := why.Check; c != nil {
		text += "Check: " + c.Message + "\n"
		for _, h := range c.Hosts {
			text += "  " + h.String() + "\n"
		}
	}
	if _, err := fmt.Fprint(out, text, "\n"); err != nil {
		return err
	}
	if err := printWaves(why, out); err != nil {
		return err
	}
	if len(why.Hosts) > report.ManyHosts && !wide {
		return printGroups(why, now, out)
	}
	override := optionalColumn(report.HasOverrides(why.Hosts))
	rows := []string{"HOST\tSHOULD-RUN\tDECIDED-BY\tPOD\tREVISION" + override.cell("OVERRIDE") + "\tSTATE\tSINCE\tWHY"}
	for _, h := range why.Hosts {
		rows = append(rows, strings.Join([]string{
			h.Host, placedCell(h), cli.OrNone(h.By), cli.OrNone(h.Pod), revisionCell(h) + override.cell(report.OverrideText(h)),
			stateCell(h), sinceCell(h.Since, now), cli.OrNone(h.Message),
		}, "\t"))
	}
	if err := cli.PrintTable(out, rows...); err != nil {
		return err
	}
	printGuessNote(why, out)
	return nil
}

func describeImage(i whyinfo.Image) string {
	if i.Reason == reasons.ImportedImage {
		return "Image " + i.Reference + ": " + i.Digest + " (imported)\n"
	}
	return "Image " + i.Reference + ": " + cmp.Or(i.Message, i.Digest, "not pinned to a digest, so each host follows the container's imagePullPolicy") + "\n"
}

// lacksRegistry reports whether a lookup has failed as it always does in a fleet without a registry. That is rarely why a pod fails.
func lacksRegistry(i whyinfo.Image) bool {
	return slices.Contains([]string{reasons.LocalImages, reasons.RegistryUnreachable}, i.Reason)
}

// printFailedLookups prints the images that printWhy has left out.
func printFailedLookups(why *whyinfo.Why, out io.Writer) {
	text := ""
	for _, i := range why.Images {
		if lacksRegistry(i) {
			text += describeImage(i)
		}
	}
	if text != "" {
		fmt.Fprint(out, "\n", text)
	}
}

// optionalColumn is true if a table has the column.
type optionalColumn bool

// cell returns the text to append to the previous cell.
func (c optionalColumn) cell(text string) string {
	if c {
		return "\t" + text
	}
	return ""
}

// printGuessNote explains the question mark of placedCell, if the table has one.
func printGuessNote(why *whyinfo.Why, out io.Writer) {
	if slices.ContainsFunc(why.Hosts, func(h whyinfo.Host) bool { return h.Guess }) {
		fmt.Fprintln(out, "\n? marks an expected value: the host has not reported on the latest version of this DaemonSet yet.")
	}
}

// stateCell returns the state of a host in the words of picket status. JSON keeps the released value.
func stateCell(h whyinfo.Host) string {
	if h.State == reasons.Silent {
		return "Unreachable"
	}
	return h.State
}

func placedCell(h whyinfo.Host) string {
	cell := "no"
	if h.Placed {
		cell = "yes"
	}
	if h.Guess {
		cell += "?"
	}
	return cell
}

func revisionCell(h whyinfo.Host) string {
	cell := strconv.FormatInt(h.Revision, 10)
	switch {
	case h.RevisionHash == "":
		return cli.OrNone("")
	case h.Revision == 0:
		cell = h.RevisionHash
	}
	if !h.Current {
		cell += " (old)"
	}
	return cell
}

func sinceCell(since *metav1.Time, now time.Time) string {
	if since.IsZero() {
		return cli.OrNone("")
	}
	return duration.HumanDuration(now.Sub(since.Time))
}

// printGroups prints a line for each group of hosts, and the command that prints one for each host.
func printGroups(why *whyinfo.Why, now time.Time, out io.Writer) error {
	override := optionalColumn(report.HasOverrides(why.Hosts))
	rows := []string{"HOSTS\tSHOULD-RUN\tREVISION" + override.cell("OVERRIDE") + "\tSTATE\tSINCE\tNAMES\tWHY"}
	groups := report.GroupHosts(why.Hosts)
	for _, g := range groups[:min(len(groups), maxProblems)] {
		h := g.First
		because := h.Message
		if !h.Placed {
			because = h.By
		}
		rows = append(rows, strings.Join([]string{
			strconv.Itoa(len(g.Names)), placedCell(h), revisionCell(h) + override.cell(g.OverrideText()),
			stateCell(h), sinceCell(h.Since, now), daemonset.Named(g.Names), cli.OrNone(because),
		}, "\t"))
	}
	if err := cli.PrintTable(out, rows...); err != nil {
		return err
	}
	if more := len(groups) - maxProblems; more > 0 {
		fmt.Fprintf(out, "%d more groups are not shown.\n", more)
	}
	printGuessNote(why, out)
	_, err := fmt.Fprintf(out, "\nTo list every host, run: picket why ds/%s%s -o wide\n", why.Name, report.NamespaceFlag(why.Namespace))
	return err
}

// printWaves prints the waves of an update in progress.
func printWaves(why *whyinfo.Why, out io.Writer) error {
	r := why.Rollout
	restored := r.State == reasons.RolledBack && r.RestoredPods() == r.Desired // done waves would suggest that the failed revision has passed them
	waves := whyinfo.WithHosts(why.Waves)
	isOver := restored || r.State == reasons.Complete || r.State == reasons.NoHosts
	if len(waves) < 2 || isOver {
		return nil
	}
	return printWaveTable(waves, "UPDATED\tAVAILABLE", "picket why ds/"+why.Name+report.NamespaceFlag(why.Namespace), out)
}

// printWaveTable prints a line for each wave. If there are too many waves, it omits the completed and the last waves. columns are the
// titles of Updated and Available, and command explains the object.
func printWaveTable(waves []whyinfo.Wave, columns, command string, out io.Writer) error {
	first := 0
	if len(waves) > maxProblems {
		first = slices.IndexFunc(waves, func(w whyinfo.Wave) bool { return w.State != whyinfo.WaveDone })
		first = min(max(first, 0), len(waves)-maxProblems)
	}
	rows := []string{"WAVE\tSELECTOR\tHOSTS\t" + columns + "\tSTATE\tUNTIL"}
	for i, w := range waves[first:min(len(waves), first+maxProblems)] {
		rows = append(rows, fmt.Sprintf("%d\t%s\t%d\t%d\t%d\t%s\t%s", first+i+1, cmp.Or(w.Selector, "<all others>"), w.Hosts, w.Updated, w.Available, w.State, untilCell(w)))
	}
	if more := len(waves) - maxProblems; more > 0 {
		rows = append(rows, fmt.Sprintf("%d more waves are not shown. To list all, run: %s -o yaml", more, command))
	}
	return cli.PrintTable(out, append(rows, "")...)
}

// untilCell returns what ends a wave, as far as it is known.
func untilCell(w whyinfo.Wave) string {
	switch {
	case w.Until != nil:
		return w.Until.UTC().Format(time.RFC3339)
	case w.Hold && w.State != whyinfo.WaveDone:
		return "promoted"
	}
	return cli.OrNone("")
}
