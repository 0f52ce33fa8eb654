package statuscmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/cmd/picket/internal/datacmd"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// maxProblems is how many problems fit on a screen.
const maxProblems = 15

// printStatus prints the status as text. It is as short for a fleet of 5,000 hosts as for one of three.
func printStatus(s *report.Status, out io.Writer) error {
	if s.Fleet != "" {
		fmt.Fprintf(out, "Fleet: %s\n\n", s.Fleet)
	}
	h, rebooting := s.Hosts, optionalColumn(s.Hosts.Rebooting > 0)
	err := cli.PrintTable(out, "HOSTS\tREADY\tNOT READY\tUNREACHABLE\tPRESSURE\tCORDONED"+rebooting.cell("REBOOTING"),
		fmt.Sprintf("%d\t%d\t%d\t%d\t%d\t%d", h.Total, h.Ready, h.NotReady, h.NotHeard, h.Pressure, h.Cordoned)+rebooting.cell(strconv.Itoa(h.Rebooting)), "")
	if err == nil && len(s.DaemonSets) > 0 {
		rows := []string{"NAMESPACE\tDAEMONSET\tDESIRED\tUP-TO-DATE\tAVAILABLE\tROLLOUT"}
		shown := visibleDaemonSets(s.DaemonSets)
		for _, d := range shown {
			rows = append(rows, fmt.Sprintf("%s\t%s\t%d\t%d\t%d\t%s", d.Namespace, d.Name, d.Desired, d.Updated, d.Available, d.Rollout))
		}
		if more := len(s.DaemonSets) - len(shown); more > 0 {
			rows = append(rows, fmt.Sprintf("%d more DaemonSets are not shown. To list all, run: picket get ds -A", more))
		}
		err = cli.PrintTable(out, append(rows, "")...)
	}
	if err == nil {
		err = printJobs(s.Jobs, out)
	}
	if err != nil {
		return err
	}
	if note := s.RebootNote(); note != "" {
		fmt.Fprintf(out, "%s\n\n", note)
	}
	if s.Unprotected {
		fmt.Fprint(out, "The fleet is not protected. To try every update on one host first, run: picket protect\n\n")
	}
	printStopped(s.Stopped, out)
	printNotes(s, out)
	printChangedLabels(s.LabelsChanged, out)
	printMisscheduled(s.Misscheduled, out)
	printRangeOverlaps(s.RangeOverlaps, out)
	printFormats(s.Formats, out)
	printDoors(s.Doors, out)
	printImages(s.Images, out)
	datacmd.PrintPrunable(s.Prune, out)
	return printProblems(s, out)
}

// maxJobs is how many Jobs fit on a screen beside the daemon sets and the problems.
const maxJobs = 10

// printJobs prints the Jobs, except those that have succeeded on all their hosts.
func printJobs(all []report.JobLine, out io.Writer) error {
	jobs := slices.DeleteFunc(slices.Clone(all), report.JobLine.IsDone)
	if len(jobs) == 0 {
		return nil
	}
	rows := []string{"NAMESPACE\tJOB\tHOSTS\tRUNNING\tSUCCEEDED\tFAILED\tMISSED\tSTATE"}
	for _, j := range jobs[:min(len(jobs), maxJobs)] {
		rows = append(rows, fmt.Sprintf("%s\t%s\t%d\t%d\t%d\t%d\t%d\t%s", j.Namespace, j.Name, j.Desired, j.Running, j.Succeeded, j.Failed, j.Missed, j.State))
	}
	if more := len(jobs) - maxJobs; more > 0 {
		rows = append(rows, fmt.Sprintf("%d more Jobs are not shown. To list all, run: picket get jobs -A", more))
	}
	return cli.PrintTable(out, append(rows, "")...)
}

// printNotes prints the notes on daemon sets and Jobs, such as a rollout that waits for a user's decision.
func printNotes(s *report.Status, out io.Writer) {
	for _, d := range s.DaemonSets {
		if d.Command != "" && problemAboveNote(s.Problems, d) < 0 {
			fmt.Fprintf(out, "%s/%s: %s\n    %s\n\n", d.Namespace, d.Name, d.Message, d.Command)
		}
	}
	for _, j := range s.Jobs {
		if j.Command != "" {
			fmt.Fprintf(out, "Job %s/%s: %s\n    %s\n\n", j.Namespace, j.Name, j.Message, j.Command)
		}
	}
}

// problemAboveNote returns the index of the problem that a daemon set's note about its images follows, so that the cause comes first.
// It returns -1 if there is no such note or problem.
func problemAboveNote(problems []report.Problem, d report.DaemonSetLine) int {
	if d.Message == "" || report.IsNote(d.Rollout) {
		return -1
	}
	return slices.IndexFunc(problems, func(p report.Problem) bool {
		return p.DaemonSet == d.Namespace+"/"+d.Name && !p.Consequence && !p.IsProgress()
	})
}

func printStopped(list []report.Stopped, out io.Writer) {
	for _, s := range list[:min(len(list), maxProblems)] {
		fmt.Fprintf(out, "%s\n    %s\n\n", s, s.Command)
	}
	if more := len(list) - maxProblems; more > 0 {
		fmt.Fprintf(out, "%d more stops are not shown. To list all, run: picket status -o yaml\n\n", more)
	}
}

func printChangedLabels(list []report.ChangedLabels, out io.Writer) {
	for _, c := range list[:min(len(list), maxProblems)] {
		fmt.Fprintf(out, "%s: %s\n    %s\n\n", c.DaemonSet, c.Message, c.Command)
	}
	if more := len(list) - maxProblems; more > 0 {
		fmt.Fprintf(out, "%d more DaemonSets have such pods. To list all, run: picket status -o yaml\n\n", more)
	}
}

func printMisscheduled(list []report.Misscheduled, out io.Writer) {
	for _, m := range list[:min(len(list), maxProblems)] {
		fmt.Fprintf(out, "%s: %s\n    %s\n\n", m.DaemonSet, m.Message, m.Command)
	}
	if more := len(list) - maxProblems; more > 0 {
		fmt.Fprintf(out, "%d more DaemonSets have pods on tainted hosts. To list all, run: picket status -o yaml\n\n", more)
	}
}

func printRangeOverlaps(list []report.RangeOverlap, out io.Writer) {
	for _, o := range list[:min(len(list), maxProblems)] {
		fmt.Fprintf(out, "%s\n\n", o)
	}
	if more := len(list) - maxProblems; more > 0 {
		fmt.Fprintf(out, "%d more pod ranges overlap another network. To list all, run: picket status -o yaml\n\n", more)
	}
}

// maxDaemonSets is how many daemon sets fit on a screen beside the problems.
const maxDaemonSets = 20

// visibleDaemonSets returns at most maxDaemonSets daemon sets. If some must be omitted, incomplete rollouts come first.
func visibleDaemonSets(all []report.DaemonSetLine) []report.DaemonSetLine {
	if len(all) <= maxDaemonSets {
		return all
	}
	complete := func(d report.DaemonSetLine) bool { return d.Rollout == reasons.Complete }
	unfinished := slices.DeleteFunc(slices.Clone(all), complete)
	finished := slices.DeleteFunc(slices.Clone(all), func(d report.DaemonSetLine) bool { return !complete(d) })
	return append(unfinished, finished...)[:maxDaemonSets]
}

// printFormats prints the releases of picketd if there are several, and the fleet level if it is below that of the newest release.
// Neither is an error.
func printFormats(f *fleetlevel.Status, out io.Writer) {
	if f == nil {
		return
	}
	known := slices.DeleteFunc(slices.Clone(f.Releases), func(r fleetlevel.Release) bool { return r.Version == "" })
	if len(known) < 2 && f.Level >= f.Newest {
		return
	}
	if len(known) > 1 {
		fmt.Fprintln(out, "The hosts run different releases of picketd:")
		for _, r := range f.Releases {
			fmt.Fprintf(out, "    %s on %s\n", cmp.Or(r.Version, "unknown (not reported yet)"), daemonset.Named(r.Hosts))
		}
	}
	switch {
	case f.Hold != nil: // it is among the problems
	case f.Next > f.Level && f.RaisedAt != nil:
		fmt.Fprintf(out, "Upgrade pending: new features turn on at %s. Until then you can still downgrade by one release. "+
			"To finish now, run: picket finish-upgrade\n", f.RaisedAt.UTC().Format(time.RFC3339))
	case f.Level < f.Newest && len(f.HeldBackBy) == 0:
		fmt.Fprintln(out, "Upgrade pending: new features are off, and you can still downgrade by one release. To turn them on, run: picket finish-upgrade")
	case f.Level < f.Newest && len(f.Outdated()) == 0:
		fmt.Fprintf(out, "Upgrade pending: new features are off, and picketd on %s has not reported its release yet.\n", daemonset.Named(f.Unreported))
	case f.Level < f.Newest:
		fmt.Fprintf(out, "Upgrade pending: new features stay off until you upgrade picketd on %s.\n", daemonset.Named(f.Outdated()))
	}
	fmt.Fprintln(out)
}

func printDoors(d *report.DoorStatus, out io.Writer) {
	if d != nil && d.Advice != "" {
		fmt.Fprintf(out, "Doors: %s\n    %s\n\n", d.Advice, d.Command)
	}
}

func printImages(list []report.ImageAtRisk, out io.Writer) {
	for _, i := range list {
		fmt.Fprintf(out, "%s needs the image %s on more hosts: %s\n    %s\n\n", i.DaemonSet, i.Image, i.Message, i.Command)
	}
}

// printProgress prints the healthy updates.
func printProgress(all []report.Problem, out io.Writer) {
	updates := slices.DeleteFunc(slices.Clone(all), func(p report.Problem) bool { return !p.IsProgress() })
	if len(updates) == 0 {
		return
	}
	fmt.Fprintln(out, "In progress:")
	for _, p := range updates[:min(len(updates), maxProblems)] {
		cli.PrintWithCommand(out, p.DaemonSet+": "+p.Message, p.Command)
	}
	if more := len(updates) - maxProblems; more > 0 {
		fmt.Fprintf(out, "%d more updates are not shown. To list all, run: picket status -o yaml\n", more)
	}
	fmt.Fprintln(out)
}

const troubleshootingURL = "https://github.com/picketd/picket/blob/main/docs/troubleshooting/README.md"

func printProblems(s *report.Status, out io.Writer) error {
	if s.OK && len(s.Stopped) > 0 {
		_, err := fmt.Fprintln(out, "Daemons are stopped on some hosts. Nothing else is wrong.")
		return err
	}
	if s.OK {
		_, err := fmt.Fprintln(out, "Nothing is wrong.")
		return err
	}
	printProgress(s.Problems, out)
	problems := slices.DeleteFunc(slices.Clone(s.Problems), func(p report.Problem) bool { return p.Consequence || p.IsProgress() })
	if len(problems) == 0 {
		_, err := fmt.Fprintln(out, "No problems so far.")
		return err
	}
	for _, d := range s.DaemonSets {
		if i := problemAboveNote(problems, d); i >= 0 {
			problems[i].Details = append(slices.Clip(problems[i].Details), d.Message)
		}
	}
	fmt.Fprintln(out, "Problems and suggested commands:")
	for _, p := range problems[:min(len(problems), maxProblems)] {
		fmt.Fprintf(out, "%s%s: %s\n", formatLocation(p), formatAge(p, time.Now()), p.Message)
		if p.Command != "" {
			fmt.Fprintf(out, "    %s\n", p.Command)
		}
		for _, detail := range p.Details {
			fmt.Fprintf(out, "  Note: %s\n", detail)
		}
	}
	abbreviated := func(p report.Problem) bool { return daemonset.Named(p.Hosts) != strings.Join(p.Hosts, ", ") }
	if more := len(problems) - maxProblems; more > 0 {
		fmt.Fprintf(out, "%d more problems are not shown. To list all, run: picket status -o yaml\n", more)
	} else if slices.ContainsFunc(problems, abbreviated) {
		fmt.Fprintln(out, "To list all affected hosts, run: picket status -o yaml")
	}
	fmt.Fprintln(out)
	if d := s.Doors; d != nil && d.PlainHost != "" && len(d.Hosts) > 0 {
		fmt.Fprintf(out, "%s is a plain host. To change the fleet or inspect the pods of other hosts, run picket on a door: %s\n", d.PlainHost, daemonset.Named(d.Hosts))
	}
	_, err := fmt.Fprintf(out, "Troubleshooting guide: %s\n", troubleshootingURL)
	return err
}

// settleTime is how long most transient problems last, such as a starting pod or a restarting agent.
const settleTime = 15 * time.Second

// formatAge distinguishes a problem that has just begun from a persistent one.
func formatAge(p report.Problem, now time.Time) string {
	switch {
	case p.Since == nil:
		return ""
	case now.Sub(p.Since.Time) < settleTime:
		return ", just now"
	}
	return ", for " + duration.HumanDuration(now.Sub(p.Since.Time))
}

// formatLocation returns "host-03", "Job default/kernel", "default/web on host-03" or "default/web on host-03, host-04 and 7 more (details
// for host-03)".
func formatLocation(p report.Problem) string {
	hosts := daemonset.Named(p.Hosts)
	if len(p.Hosts) > 1 {
		hosts += " (details for " + p.Hosts[0] + ")"
	}
	switch {
	case p.Job != "":
		return "Job " + p.Job
	case p.DaemonSet == "":
		return hosts
	case hosts == "":
		return p.DaemonSet
	}
	return p.DaemonSet + " on " + hosts
}
