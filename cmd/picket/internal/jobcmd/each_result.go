package jobcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/printers"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// eachResult is the output of picket each.
type eachResult struct {
	metav1.TypeMeta `json:",inline"`
	Command         []string   `json:"command"`
	Hosts           []eachHost `json:"hosts"` // sorted

	reported bool // whether a report of the Job has arrived
}

// eachHost is the result on one host.
type eachHost struct {
	Node string `json:"node"`
	// State is Succeeded, Failed, Interrupted or Missed.
	State    job.State `json:"state"`
	ExitCode *int32    `json:"exitCode,omitempty"`
	// Message explains a state that the exit code does not explain.
	Message   string `json:"message,omitempty"`
	Output    string `json:"output"`
	Truncated bool   `json:"truncated,omitempty"`
	// BeginningLost is set if the output was longer than the host keeps, so that Output begins in its middle.
	BeginningLost bool   `json:"beginningLost,omitempty"`
	OutputError   string `json:"outputError,omitempty"`
}

// newEachResult returns the result according to the last report. stopped is why there is no later report.
func newEachResult(r *job.Report, outputs map[string]*hostOutput, stopped error) *eachResult {
	result := &eachResult{TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "EachResult"}, reported: r.UID != ""}
	for _, h := range r.Hosts {
		e := eachHost{Node: h.Node, ExitCode: h.ExitCode}
		e.State, e.Message = finalState(h, stopped)
		if o := outputs[h.Node]; o != nil {
			e.Output, e.Truncated, e.BeginningLost = o.text.Value(), o.truncated, o.pruned
			if o.err != nil {
				e.OutputError = o.err.Error()
			}
		}
		result.Hosts = append(result.Hosts, e)
	}
	return result
}

// finalState returns the state of a host after the Job's deletion. A host may have started after its last status.
func finalState(h job.Host, stopped error) (job.State, string) {
	switch {
	case h.State == job.NotPlaced:
		return job.Missed, "the host no longer matches the selection"
	case h.State == job.Running && h.Unreachable:
		return job.Interrupted, "the host became unreachable while it was running the command"
	case h.State == job.Running:
		return job.Interrupted, joinMessages(fmt.Sprintf("the command had not exited when %s", stopCause(stopped)), h.Message)
	case h.State == job.Waiting:
		return job.Missed, joinMessages(fmt.Sprintf("the host had not reported a start when %s", stopCause(stopped)), h.Message)
	case h.ExitCode != nil && h.Message == h.ExitText():
		return h.State, ""
	}
	return h.State, h.Message
}

func stopCause(err error) error {
	for _, known := range []error{errJobDeleted, errEachStalled, errEachTimeout, errInterrupted} {
		if errors.Is(err, known) {
			return known
		}
	}
	return errors.New("the connection was lost")
}

func joinMessages(first, second string) string {
	if second == "" {
		return first
	}
	return first + " (" + second + ")"
}

// addPullErrors completes the messages of the hosts that have failed because of the image.
func (r *eachResult) addPullErrors(byHost map[string]*string) {
	for i, h := range r.Hosts {
		if text := byHost[h.Node]; text != nil && *text != "" && h.State == job.Failed && h.ExitCode == nil {
			r.Hosts[i].Message = "the pod could not start: " + *text
		}
	}
}

// addUnlisted adds the selected hosts that are in no report of the Job.
func (r *eachResult) addUnlisted(selected []corev1.Node) {
	state, message := job.Missed, "the host is not in the member list, or no longer matches the selection"
	listed := map[string]bool{}
	for _, h := range r.Hosts {
		listed[h.Node] = true
	}
	if !r.reported {
		state, message = job.Interrupted, "the state of the Job is unknown"
	}
	for _, n := range selected {
		if !listed[n.Name] {
			r.Hosts = append(r.Hosts, eachHost{Node: n.Name, State: state, Message: message})
		}
	}
	slices.SortFunc(r.Hosts, func(a, b eachHost) int { return cmp.Compare(a.Node, b.Node) })
}

// isComplete reports whether the command succeeded on all hosts, and all outputs were read.
func (r *eachResult) isComplete() bool {
	return !slices.ContainsFunc(r.Hosts, func(h eachHost) bool { return h.State != job.Succeeded || h.OutputError != "" || h.BeginningLost })
}

// title describes a host's result without its output.
func (h eachHost) title() string {
	if h.ExitCode != nil && h.Message == "" {
		return fmt.Sprintf("exit code %d", *h.ExitCode)
	}
	return strings.TrimSuffix(strings.ToLower(string(h.State))+": "+h.Message, ": ")
}

// eachGroup are hosts with the same result.
type eachGroup struct {
	first eachHost
	names []string
}

// groups returns the successes first, so that the problems are next to the summary, and otherwise the larger groups first.
func (r *eachResult) groups() (groups []*eachGroup) {
	type key struct {
		title, output, outputError string
		truncated, beginningLost   bool
	}
	byKey := map[key]*eachGroup{}
	for _, h := range r.Hosts {
		k := key{h.title(), h.Output, h.OutputError, h.Truncated, h.BeginningLost}
		if byKey[k] == nil {
			byKey[k] = &eachGroup{first: h}
			groups = append(groups, byKey[k])
		}
		byKey[k].names = append(byKey[k].names, h.Node)
	}
	rank := map[job.State]int{job.Failed: 1, job.Interrupted: 2, job.Missed: 3}
	slices.SortStableFunc(groups, func(a, b *eachGroup) int {
		return cmp.Or(cmp.Compare(rank[a.first.State], rank[b.first.State]), cmp.Compare(len(b.names), len(a.names)))
	})
	return groups
}

// print prints each group, and a summary. It lists all hosts, except those of the most common success in a large fleet.
func (r *eachResult) print(out io.Writer) error {
	for i, g := range r.groups() {
		var text strings.Builder
		names := strings.Join(g.names, ", ")
		if i == 0 && g.first.State == job.Succeeded && len(g.names) > report.ManyHosts {
			names = daemonset.Named(g.names)
		}
		fmt.Fprintf(&text, "%s: %s\n", names, g.first.title())
		for line := range strings.Lines(g.first.Output) {
			fmt.Fprintf(&text, "    %s\n", strings.TrimSuffix(strings.TrimSuffix(line, "\n"), "\r"))
		}
		if g.first.BeginningLost {
			fmt.Fprintln(&text, "The beginning of the output is missing, because it was longer than the host keeps. Write such output to a file.")
		}
		if g.first.Truncated {
			fmt.Fprintf(&text, "The output was cut after %s. To see more, raise --limit-bytes.\n", cli.Pluralize(len(g.first.Output), "byte"))
		}
		if g.first.OutputError != "" {
			fmt.Fprintf(&text, "Cannot read the output: %s\n", g.first.OutputError)
		}
		if _, err := fmt.Fprintln(out, text.String()); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintln(out, r.summary()+r.shellHint())
	return err
}

// shellHint returns a further line if the user has probably passed a line for a shell as the name of a program.
func (r *eachResult) shellHint() string {
	const notFound = 127
	if len(r.Command) != 1 || !strings.ContainsAny(r.Command[0], " \t\n") ||
		!slices.ContainsFunc(r.Hosts, func(h eachHost) bool { return h.ExitCode != nil && *h.ExitCode == notFound }) {
		return ""
	}
	return "\nThe command runs without a shell. To use one, end the command line with: -- sh -c '" + strings.ReplaceAll(r.Command[0], "'", `'\''`) + "'"
}

func (r *eachResult) summary() string {
	counts, unread := map[job.State]int{}, 0
	for _, h := range r.Hosts {
		counts[h.State]++
		if h.OutputError != "" {
			unread++
		}
	}
	text := fmt.Sprintf("Succeeded on %d of %s", counts[job.Succeeded], cli.Pluralize(len(r.Hosts), "host"))
	for _, state := range []job.State{job.Failed, job.Interrupted, job.Missed} {
		if counts[state] > 0 {
			text += fmt.Sprintf(", %d %s", counts[state], strings.ToLower(string(state)))
		}
	}
	if unread > 0 {
		text += fmt.Sprintf(". The output of %s is missing", cli.Pluralize(unread, "host"))
	}
	return text + "."
}

// eachProgress keeps one line of a terminal up to date. A nil value prints nothing.
type eachProgress struct {
	out  io.Writer
	line string
}

func newEachProgress(out io.Writer) *eachProgress {
	if !printers.IsTerminal(out) {
		return nil
	}
	return &eachProgress{out: out}
}

func (p *eachProgress) show(r *job.Report) {
	c := r.Counts
	line := fmt.Sprintf("%d of %s done, %d running", c.Desired-c.Waiting-c.Running, cli.Pluralize(int(c.Desired), "host"), c.Running)
	if c.Failed > 0 {
		line += fmt.Sprintf(", %d failed", c.Failed)
	}
	if r.Reason == reasons.HostUnreachable {
		line += ", waiting for unreachable hosts"
	}
	p.replace(line)
}

func (p *eachProgress) clear() { p.replace("") }

func (p *eachProgress) replace(line string) {
	if p != nil && line != p.line {
		fmt.Fprintf(p.out, "\r%s\r%s", strings.Repeat(" ", len(p.line)), line)
		p.line = line
	}
}
