package statuscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/text/oneline"
)

// `why --host` shows this many exits, and this many lines and bytes of each log.
const (
	shownExits = 10
	shownLines = 10
	shownBytes = 64 << 10
)

// explainDaemon prints a daemon on one host, as that host knows it.
func explainDaemon(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, host string, output *genericclioptions.PrintFlags, out io.Writer) error {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return err
	}
	d, err := cli.FetchDaemon(ctx, client.CoreV1().RESTClient(), name, host)
	if err != nil {
		return err
	}
	if output.OutputFlagSpecified() && *output.OutputFormat != "wide" {
		return cli.PrintAs(output, d, out)
	}

	p := daemonPrinter{Daemon: d, name: name, now: time.Now(), out: cli.Escaping(out)}
	p.printState()
	if err := p.printExits(); err != nil {
		return err
	}
	for _, pod := range d.Pods {
		p.printLogs(ctx, cli.PodReader{Client: client}, pod)
	}
	return nil
}

type daemonPrinter struct {
	*whyinfo.Daemon
	name types.NamespacedName
	now  time.Time
	out  io.Writer
}

func (p daemonPrinter) printField(title, text string) {
	fmt.Fprintf(p.out, "%11s: %s\n", title, oneline.Of(text))
}

func (p daemonPrinter) printState() {
	fmt.Fprintf(p.out, "daemonset.apps/%s on %s\n", p.name.Name, p.Host)
	switch {
	case p.Stop != nil:
		p.printField("State", "stopped by "+p.Stop.User+p.since(p.Stop.Since))
		p.printField("To start", p.command("start"))
	case len(p.Pods) == 0:
		p.printField("State", "no pod")
	}

	for _, pod := range p.Pods {
		p.printField("State", p.stateOf(pod))
		p.printField("Revision", p.revision(pod.Labels[appsv1.ControllerRevisionHashLabelKey]))
		p.printField("Pod", pod.Name)
		for _, c := range pod.Status.ContainerStatuses {
			p.printField("Container", p.describeContainer(c))
		}
	}
	if p.Message != "" && p.Stop == nil {
		p.printField("Why", p.Message)
	}
}

func (p daemonPrinter) command(verb string) string {
	return "picket " + verb + " ds/" + p.name.Name + report.NamespaceFlag(p.name.Namespace) + " --host " + p.Host
}

func (p daemonPrinter) since(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return " since " + t.UTC().Format(time.RFC3339) + " (" + duration.HumanDuration(max(p.now.Sub(t), 0)) + ")"
}

func (p daemonPrinter) stateOf(pod *corev1.Pod) string {
	switch ready := statusof.Pod(pod, corev1.PodReady); {
	case pod.DeletionTimestamp != nil:
		return "stopping, until " + pod.DeletionTimestamp.UTC().Format(time.RFC3339) + " at the latest"
	case ready.Status == corev1.ConditionTrue:
		return "ready" + p.since(ready.LastTransitionTime.Time)
	default:
		return "not ready" + p.since(ready.LastTransitionTime.Time)
	}
}

// revision returns the number of a revision, or its hash if it is no longer in the history.
func (p daemonPrinter) revision(hash string) string {
	if number, known := p.Revisions[hash]; known {
		return strconv.FormatInt(number, 10)
	}
	return cli.OrNone(hash)
}

func (p daemonPrinter) describeContainer(c corev1.ContainerStatus) string {
	state := "waiting"
	switch s := c.State; {
	case s.Running != nil:
		state = "running" + p.since(s.Running.StartedAt.Time)
	case s.Terminated != nil:
		state = "exited" + p.since(s.Terminated.FinishedAt.Time)
	case s.Waiting != nil:
		state = cmp.Or(s.Waiting.Reason, state)
	}
	return fmt.Sprintf("%s (%s), %s, %s", c.Name, c.Image, state, cli.Pluralize(int(c.RestartCount), "restart"))
}

func (p daemonPrinter) printExits() error {
	if len(p.Exits) == 0 {
		return nil
	}
	older := max(0, len(p.Exits)-shownExits)
	rows := []string{"", "TIME\tREVISION\tCONTAINER\tRAN\tEXIT"}
	for _, e := range p.Exits[older:] {
		ran := duration.HumanDuration(max(e.Time.Sub(e.Started), 0))
		rows = append(rows, strings.Join([]string{e.Time.UTC().Format(time.RFC3339), p.revision(e.RevisionHash), e.Container, ran, oneline.Of(e.Details())}, "\t"))
	}
	if err := cli.PrintTable(p.out, rows...); err != nil {
		return err
	}

	if older > 0 {
		fmt.Fprintf(p.out, "Older exits: %d. To list all, add -o yaml.\n", older)
	}
	_, err := fmt.Fprintf(p.out, "To read the lines before each exit, run: %s --previous\n", p.command("logs"))
	return err
}

// printLogs prints the last lines of the containers of a pod that have started.
func (p daemonPrinter) printLogs(ctx context.Context, pods cli.PodReader, pod *corev1.Pod) {
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		hasCompleted := c.State.Terminated != nil && c.State.Terminated.ExitCode == 0 && c.Ready
		if c.ContainerID == "" || hasCompleted {
			continue
		}
		options := corev1.PodLogOptions{Container: c.Name, TailLines: new(int64(shownLines)), LimitBytes: new(int64(shownBytes))}
		switch log, err := pods.Log(ctx, pod, options); {
		case err != nil:
			fmt.Fprintf(p.out, "\nCannot read the log of %s: %v\n", c.Name, err)
		case len(log) > 0:
			fmt.Fprintf(p.out, "\nLast lines of %s:\n%s\n", c.Name, strings.TrimSuffix(string(log), "\n"))
		}
	}
}
