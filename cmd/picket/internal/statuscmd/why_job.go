package statuscmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// explainJob prints the state of a Job on all its hosts, or on one host.
func explainJob(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, host string, output *genericclioptions.PrintFlags, out io.Writer) error {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return err
	}
	r, err := cli.FetchJobReport(ctx, client, name)
	if err != nil {
		return err
	}
	if host != "" {
		r.Hosts = slices.DeleteFunc(r.Hosts, func(h job.Host) bool { return h.Node != host })
		if len(r.Hosts) == 0 {
			return fmt.Errorf("%s is not a host of the Job %s: a Job runs only on the hosts that matched it when it was created", host, r.Name)
		}
	}
	wide := *output.OutputFormat == "wide"
	if output.OutputFlagSpecified() && !wide {
		return cli.PrintAs(output, r, out)
	}
	p := jobPrinter{Report: r, pods: cli.PodReader{Client: client}, now: time.Now(), out: cli.Escaping(out)}
	return p.print(wide || host != "")
}

// jobPrinter prints the report of a Job as text.
type jobPrinter struct {
	*job.Report
	pods report.Pods
	now  time.Time
	out  io.Writer
}

// print prints a line for each group of equal hosts or, with eachHost, for each host.
func (p jobPrinter) print(eachHost bool) error {
	fmt.Fprintf(p.out, "job.batch/%s (%s): %s\n", p.Name, p.State, p.Message)
	if p.Command != "" {
		fmt.Fprintf(p.out, "To continue, run: %s\n", p.Command)
	}
	fmt.Fprintln(p.out)
	command := "picket why job/" + p.Name + report.NamespaceFlag(p.Namespace)
	if len(p.Waves) > 0 && p.State != reasons.Complete {
		if err := printWaveTable(p.Waves, "FINISHED\tSUCCEEDED", command, p.out); err != nil {
			return err
		}
	}
	groups := report.GroupJobHosts(p.Hosts)
	rows := p.hostRows()
	if !eachHost {
		rows = p.groupRows(groups)
	}
	if err := cli.PrintTable(p.out, rows...); err != nil {
		return err
	}
	p.printDiagnoses(groups)
	if !eachHost && len(p.Hosts) > 0 {
		fmt.Fprintf(p.out, "\nTo list every host with its pod, run: %s -o wide\n", command)
	}
	return nil
}

func (p jobPrinter) hostRows() []string {
	rows := []string{"HOST\tSTATE\tEXIT-CODE\tATTEMPTS\tSINCE\tPOD\tWHY"}
	for _, h := range p.Hosts {
		rows = append(rows, p.row(h.Node, h, cli.OrNone(h.Pod)))
	}
	return rows
}

func (p jobPrinter) groupRows(groups []*report.JobHostGroup) []string {
	rows := []string{"HOSTS\tSTATE\tEXIT-CODE\tATTEMPTS\tSINCE\tNAMES\tWHY"}
	for _, g := range groups[:min(len(groups), maxProblems)] {
		rows = append(rows, p.row(strconv.Itoa(len(g.Names)), g.First, daemonset.Named(g.Names)))
	}
	if more := len(groups) - maxProblems; more > 0 {
		rows = append(rows, fmt.Sprintf("%d more groups are not shown.", more))
	}
	return rows
}

func (p jobPrinter) row(first string, h job.Host, names string) string {
	return strings.Join([]string{
		first, string(h.State), cli.OrNone(report.ExitCodeText(h)), strconv.Itoa(h.Attempts), sinceCell(&h.Since, p.now), names, cli.OrNone(h.Message),
	}, "\t")
}

// printDiagnoses prints the details of the first host of each group that has failed. If there is only one host, it prints them in any state.
func (p jobPrinter) printDiagnoses(groups []*report.JobHostGroup) {
	for _, g := range groups[:min(len(groups), report.MaxDiagnosed)] {
		if !g.First.State.IsFailure() && len(p.Hosts) > 1 {
			continue
		}
		switch d := report.DiagnoseJobHost(p.pods, p.Namespace, g.First); {
		case d.Message != "":
			fmt.Fprintf(p.out, "\n%s: %s\n    %s\n", g.First.Node, d.Message, d.Command)
		case d.Command != "":
			fmt.Fprintf(p.out, "\nTo see the output on %s, run: %s\n", g.First.Node, d.Command)
		}
	}
}
