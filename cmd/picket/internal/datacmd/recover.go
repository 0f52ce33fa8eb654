package datacmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/manifest/losses"
	"github.com/picketd/picket/internal/text/shortlist"
)

// recoverCommand is `picket recover` with its flags.
type recoverCommand struct {
	streams     genericiooptions.IOStreams
	request     losses.Request
	yes, dryRun bool
}

// NewRecoverCommand returns `picket recover`.
func NewRecoverCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	c := &recoverCommand{streams: streams}
	cmd := &cobra.Command{
		Use:                   "recover [--accept-loss | --discard] [--dry-run] [--yes]",
		DisableFlagsInUseLine: true,
		Short:                 "Recover the objects that a door has lost",
		Long: templates.LongDesc(`
			List the objects that a door has lost, and recover them from the other hosts and from its last snapshot.

			Run the command on the host for which picket status suggests it. It asks before it changes anything. Pods keep running.

			Objects from other hosts were signed with a certificate that the fleet no longer accepts. If that certificate was stolen, an
			attacker may have written them: use --discard.

			The exit code is 0 if nothing is missing afterwards, and 2 if you still need a backup or --accept-loss.`),
		Example: templates.Examples(`
			# Show what is missing
			picket recover --dry-run

			# Recover what still exists
			picket recover

			# Also give up what exists nowhere
			picket recover --accept-loss`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: cli.WithRESTClient(f, c.run),
	}
	cmd.Flags().BoolVar(&c.request.AcceptLoss, "accept-loss", false, "If true, also delete the objects that cannot be recovered, and stop their pods on this host.")
	cmd.Flags().BoolVar(&c.request.Discard, "discard", false, "If true, recover nothing from other hosts: they get this door's version of each object, or delete it. Implies --accept-loss.")
	cmd.Flags().BoolVar(&c.dryRun, "dry-run", false, "If true, only list what is missing.")
	cmd.Flags().BoolVarP(&c.yes, "yes", "y", false, "If true, do not ask for confirmation.")
	cmd.MarkFlagsMutuallyExclusive("accept-loss", "discard")
	return cmd
}

func (c *recoverCommand) run(ctx context.Context, client *rest.RESTClient, _ []string) error {
	out := cli.Escaping(c.streams.Out)
	s, err := cli.FetchSurvey(ctx, client)
	if err == nil {
		err = printSurvey(out, s)
	}
	if err != nil {
		return err
	}
	if question := c.question(s); question != "" && !c.dryRun {
		if err := cli.Confirm(c.streams, c.yes, question); err != nil {
			return err
		}
		recovered := len(s.Keys(true))
		c.request.ID = s.ID
		s, err = cli.Recover(ctx, client, c.request)
		if err != nil {
			return err
		}
		if recovered > 0 && !c.request.Discard {
			fmt.Fprintf(out, "Recovered %s.\n", cli.Pluralize(recovered, "object"))
		}
	}
	switch {
	case s.IsComplete():
		_, err = fmt.Fprintf(out, "Nothing is missing on %s.\n", s.Host)
		return err
	case c.dryRun:
		return cli.IncompleteError("nothing was changed (dry run)")
	}
	return cli.IncompleteError("still missing: %s\nStart the hosts that are down, restore a backup or a snapshot (picket restore --list), "+
		"or apply the objects again. To give them up, run: picket recover --accept-loss",
		cmp.Or(cli.EscapeControls(strings.Join(s.Keys(false), ", ")), "the earlier state"))
}

// question returns what the user must confirm; "" if there is nothing to do.
func (c *recoverCommand) question(s losses.Survey) string {
	recoverable := cli.Pluralize(len(s.Keys(true)), "object")
	switch {
	case s.IsComplete():
		return ""
	case c.request.Discard:
		return "Discard what only other hosts have, and delete what is lost? The pods of these DaemonSets stop."
	case c.request.AcceptLoss:
		return "Recover " + recoverable + ", and delete what is lost? The pods of lost DaemonSets stop."
	case len(s.Keys(true)) > 0:
		return "Recover " + recoverable + "?"
	}
	return ""
}

func printSurvey(out io.Writer, s losses.Survey) error {
	aligned := printers.GetNewTabWriter(out)
	table := io.Writer(aligned) // Flush returns the error
	if len(s.Items) > 0 {
		fmt.Fprintln(table, "OBJECT\tSOURCE\tWRITTEN\tAUTHOR\tDOOR")
	}
	for _, item := range s.Items {
		written := "<unknown>"
		if !item.Time.IsZero() {
			written = item.Time.UTC().Format(time.RFC3339)
		}
		if item.Deleted {
			item.Key += " (deletion)"
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\n", item.Key, item.Source, written, cmp.Or(strings.Join(strings.Fields(item.Author), " "), "<unknown>"), cmp.Or(item.Door, "-"))
	}
	has := func(source losses.Source) bool {
		return slices.ContainsFunc(s.Items, func(item losses.Item) bool { return item.Source == source })
	}
	if s.StateLost {
		fmt.Fprintf(table, "%s has lost its state, so this list may be incomplete.\n", s.Host)
	}
	if has(losses.OtherHosts) {
		fmt.Fprintln(table, "The objects on other hosts were signed with a withdrawn certificate. If it was stolen, do not recover them: use --discard.")
	}
	if has(losses.LastSnapshot) {
		fmt.Fprintln(table, "The snapshot may lack the last changes before the loss.")
	}
	if len(s.Unasked) > 0 {
		fmt.Fprintf(table, "These hosts did not answer, and may have more: %s\n", shortlist.Sentence.Join(s.Unasked, 10))
	}
	return aligned.Flush()
}
