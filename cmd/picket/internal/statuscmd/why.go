package statuscmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
)

// NewWhyCommand returns `picket why`.
func NewWhyCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	output := genericclioptions.NewPrintFlags("")
	cmd := &cobra.Command{
		Use:                   "why (NAME | daemonset/NAME | job/NAME [HOST]) [--host HOST]",
		DisableFlagsInUseLine: true,
		Short:                 "Explain the state of a DaemonSet or Job on each host",
		Long: templates.LongDesc(`
			Explain the state of a DaemonSet or Job on each host. A NAME without a type means the DaemonSet or, if there is none, the Job.

			The first line shows the progress of the rollout or Job. If it is stalled or waiting, the next line suggests a command.

			For a DaemonSet, the table lists the hosts in update order. For each host it shows whether the DaemonSet should run there and
			which label or taint decides that, the pod with its revision and state, and what the host is waiting for. A question mark means
			that the host has not reported yet, so the value is an estimate. The information comes from the host that picket is connected to.

			If hosts have an override (picket.io/overrides), the column OVERRIDE shows its number, and its name or selector.
			"labels changed" marks a pod that was created for other node labels.

			With --host, it shows the daemon on that host, as systemctl status does: the state and since when, the revision, the last
			exits, and the last lines of the log.

			In a fleet of more than 40 hosts, hosts in the same state are grouped in one line. Use -o wide to list each host.

			For a Job, hosts with the same state, exit code and reason are always grouped. For each group that has failed, the output ends
			with the last log line of one host. Use -o wide to list each host with its pod, or --host to see only that host.`),
		Example: templates.Examples(`
			# Explain the rollout of the DaemonSet web
			picket why ds/web

			# Show the state, the last exits and the last lines of web on host-03
			picket why ds/web --host host-03

			# Explain why the Job kernel has failed on host-03
			picket why job/kernel --host host-03

			# List the hosts that are not up to date
			picket why web -o jsonpath='{range .hosts[?(@.current==false)]}{.host}{"\n"}{end}'`),
		ValidArgsFunction: cli.CompleteWorkload(f),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runWhy(cmd, f, args, output, streams.Out)
		},
	}
	cli.AddWideOutput(cmd, output)
	cli.AddHostFlag(cmd, f, "Show only this host, with the last exits and the last lines of its daemon.")
	return cmd
}

// runWhy explains the object that the arguments name. A name without a type means the DaemonSet or, if there is none, the Job.
func runWhy(cmd *cobra.Command, f cmdutil.Factory, args []string, output *genericclioptions.PrintFlags, out io.Writer) error {
	ctx := cmd.Context()
	host, err := cli.HostFlag(cmd)
	if err != nil {
		return err
	}
	if last := len(args) - 1; last > 0 && host == "" {
		if parts := strings.Split(strings.Join(args[:last], "/"), "/"); len(parts) == 2 && cli.WorkloadTypes[parts[0]] == cli.TypeJob {
			args, host = args[:last], args[last]
		}
	}
	kind, name, err := cli.ParseWorkloadName(f, cmd, args)
	if err != nil {
		return err
	}
	if kind == cli.TypeJob {
		return suggestOthers(ctx, f, name, explainJob(ctx, f, name, host, output, out))
	}
	if host == "" {
		err = explainDaemonSet(ctx, f, name, output, out)
	} else {
		err = explainDaemon(ctx, f, name, host, output, out)
	}
	if kind == "" && apierrors.IsNotFound(err) && !cli.IsUnknownHost(err) {
		if jobErr := explainJob(ctx, f, name, host, output, out); !apierrors.IsNotFound(jobErr) {
			return jobErr
		}
	}
	return suggestOthers(ctx, f, name, err)
}

func explainDaemonSet(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, output *genericclioptions.PrintFlags, out io.Writer) error {
	wide := *output.OutputFormat == "wide"
	if output.OutputFlagSpecified() && !wide {
		answer, err := cli.RequestWhy(ctx, f, name, false)
		if err != nil {
			return err
		}
		return cli.PrintAs(output, json.RawMessage(answer), out)
	}
	why, err := cli.FetchDiagnosedWhy(ctx, f, name)
	if err != nil {
		return err
	}
	if err := printWhy(why, wide, time.Now(), cli.Escaping(out)); err != nil {
		return err
	}
	err = printWhyNotes(ctx, f, why, cli.Escaping(out))
	printFailedLookups(why, cli.Escaping(out))
	return err
}

// suggestOthers adds to a NotFound error the DaemonSets and Jobs of this name in all namespaces, if the user may list them.
func suggestOthers(ctx context.Context, f cmdutil.Factory, name types.NamespacedName, err error) error {
	var status *apierrors.StatusError
	client, clientErr := f.KubernetesClientSet()
	if clientErr != nil || !errors.As(err, &status) || !apierrors.IsNotFound(status) || cli.IsUnknownHost(err) {
		return err
	}
	suggest := func(kind, alias, namespace string) {
		status.ErrStatus.Message += fmt.Sprintf("\nThe namespace %[1]s has a %s with this name. Run: picket why %s/%s -n %[1]s", namespace, kind, alias, name.Name)
	}
	sameName := metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("metadata.name", name.Name).String()}
	if list, err := client.AppsV1().DaemonSets(metav1.NamespaceAll).List(ctx, sameName); err == nil {
		for _, ds := range list.Items[:min(len(list.Items), maxProblems)] {
			suggest("DaemonSet", "ds", ds.Namespace)
		}
	}
	if list, err := client.BatchV1().Jobs(metav1.NamespaceAll).List(ctx, sameName); err == nil {
		for _, j := range list.Items[:min(len(list.Items), maxProblems)] {
			suggest("Job", "job", j.Namespace)
		}
	}
	return status
}
