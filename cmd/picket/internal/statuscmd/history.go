package statuscmd

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/text/oneline"
)

// NewHistoryCommand returns `picket history`.
func NewHistoryCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	output := genericclioptions.NewPrintFlags("")
	cmd := &cobra.Command{
		Use:                   "history [NAME | daemonset/NAME] [--since=DURATION]",
		DisableFlagsInUseLine: true,
		Short:                 "List the changes of DaemonSets and their outcomes",
		Long: templates.LongDesc(fmt.Sprintf(`
			List the changes of DaemonSets, oldest first: the time, the user or manifest file, what changed, the outcome, and the cause of a
			failure. Failed changes and deleted DaemonSets stay in the list. Without a NAME or -n, the list covers all namespaces.

			The fleet keeps its last %d changes. They name the changed fields and keys, but have no values except images.`, history.Limit)),
		Example: templates.Examples(`
			# List the changes of the last twelve hours
			picket history --since=12h

			# List the changes of the DaemonSet web for a script
			picket history ds/web -o json`),
		ValidArgsFunction: cli.CompleteWorkload(f),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, since, err := parseSelection(f, cmd, args)
			if err != nil {
				return err
			}
			list, err := cli.FetchHistory(cmd.Context(), f)
			if err != nil {
				return err
			}
			list.Select(name.Namespace, name.Name, since)
			for _, warning := range list.Warnings {
				fmt.Fprintln(streams.ErrOut, "Warning:", cli.EscapeControls(warning))
			}
			return cli.PrintResult(output, list, streams.Out, func(out io.Writer) error { return printHistory(list, out) })
		},
	}
	cmd.Flags().Duration("since", 0, "List only the changes that are newer than a duration, such as 30m or 12h.")
	cli.AddOutput(cmd, output)
	return cmd
}

// parseSelection returns the arguments of history.List.Select.
func parseSelection(f cmdutil.Factory, cmd *cobra.Command, args []string) (name types.NamespacedName, since time.Time, err error) {
	switch age := cmdutil.GetFlagDuration(cmd, "since"); {
	case age < 0:
		return name, since, cmdutil.UsageErrorf(cmd, "--since must be a positive duration, such as 12h")
	case age > 0:
		since = time.Now().Add(-age)
	}
	if len(args) == 0 {
		name.Namespace, err = cmd.Flags().GetString("namespace")
		return name, since, err
	}
	name, err = cli.ParseDaemonSetName(f, cmd, args)
	return name, since, err
}

func printHistory(list history.List, out io.Writer) error {
	if list.Truncated {
		fmt.Fprintf(out, "Older changes were dropped, because the fleet keeps only its last %d.\n\n", list.Limit)
	}
	if len(list.Changes) == 0 {
		_, err := fmt.Fprintln(out, "No changes found.")
		return err
	}
	rows := []string{"TIME\tDAEMONSET\tREVISION\tBY\tOUTCOME\tCHANGE"}
	for _, c := range list.Changes {
		revision := ""
		if c.Number > 0 {
			revision = strconv.FormatInt(c.Number, 10)
		}
		rows = append(rows, strings.Join([]string{
			c.Time.UTC().Format(time.RFC3339), c.Namespace + "/" + c.DaemonSet, cli.OrNone(revision), oneline.Of(cmp.Or(c.File, c.User)),
			describeOutcome(c.Outcome), oneline.Of(strings.Join(c.Changed, "; ")),
		}, "\t"))
		if c.Claim.User != "" {
			rows = append(rows, "\t\t\t\t\t"+oneline.Of(describeClaim(c.Claim)))
		}
		if c.Cause != "" {
			rows = append(rows, "\t\t\t\t\tCause: "+oneline.Of(c.Cause))
		}
	}
	return cli.PrintTable(out, rows...)
}

// describeOutcome distinguishes history.Held from the state Held of a rollout, which waits for an approval.
func describeOutcome(o history.Outcome) string {
	if o == history.Held {
		return "Held by an anomaly"
	}
	return string(o)
}

func describeClaim(c history.Claim) string {
	text := "Client's claim: by " + c.User
	if c.Commit != "" {
		text += ", commit " + c.Commit
	}
	return text
}
