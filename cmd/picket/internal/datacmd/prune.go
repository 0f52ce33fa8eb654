package datacmd

import (
	"fmt"
	"io"
	"path"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/prune"
)

// NewPruneCommand returns `picket prune`.
func NewPruneCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	output, request := genericclioptions.NewPrintFlags(""), prune.Request{Rescan: true}
	cmd := &cobra.Command{
		Use:                   "prune [--dry-run] [--allow-empty]",
		DisableFlagsInUseLine: true,
		Short:                 "Delete objects that were removed from the manifests directory",
		Long: templates.LongDesc(`
			Delete the objects that were removed from the manifests directory, in all namespaces.

			An object is deleted if it came from the manifests directory of a door and no door has it in a file now. An object is kept
			if a different manifest was applied to it manually, if a remaining DaemonSet or pod uses it, or if it is a namespace. To
			restore an object, put its file back.

			Nothing is deleted while a door is down, or while its manifests directory is missing, was emptied,
			or contains an invalid file. The command then prints the cause and the fix, and exits with code 1, also with --dry-run.`),
		Example: templates.Examples(`
			# Show what would be deleted
			picket prune --dry-run

			# Delete the objects
			picket prune

			# Prune after you have removed the last manifest on purpose
			picket prune --allow-empty`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("namespace") {
				return cmdutil.UsageErrorf(cmd, "--namespace is not supported: picket prune covers all namespaces")
			}
			if output.OutputFlagSpecified() {
				if _, err := output.ToPrinter(); err != nil { // before anything is deleted
					return err
				}
			}
			result, err := cli.RequestPrune(cmd.Context(), f, request)
			if err != nil {
				return err
			}
			err = cli.PrintResult(output, result, streams.Out, func(out io.Writer) error { printPruneResult(result, out); return nil })
			if err == nil && len(result.Blockers) > 0 {
				err = cmdutil.ErrExit
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&request.DryRun, "dry-run", false, "If true, only show what would be deleted.")
	cmd.Flags().BoolVar(&request.AllowEmpty, "allow-empty", false, "If true, prune even if the manifests directory of a door is empty.")
	cli.AddOutput(cmd, output)
	return cmd
}

func printPruneResult(r *prune.Result, out io.Writer) {
	verb := "pruned"
	switch {
	case len(r.Blockers) > 0:
		verb = "not pruned"
	case r.DryRun:
		verb = "pruned (dry run)"
	}
	for _, o := range r.Objects {
		fmt.Fprintf(out, "%s %s: it was in %s\n", o.Ref, verb, o.File)
	}
	for _, k := range r.Kept {
		cli.PrintWithCommand(out, fmt.Sprintf("%s kept: %s", k.Ref, k.Message), k.Command)
	}
	switch {
	case len(r.Blockers) > 0:
		fmt.Fprintln(out, "Pruning is blocked, and nothing was deleted.")
		printBlockers(r.Blockers, out)
	case len(r.Objects) == 0:
		fmt.Fprintln(out, "Nothing to prune.")
	}
}

func printBlockers(blockers []prune.Blocker, out io.Writer) {
	for _, b := range blockers {
		if b.Host != "" {
			b.Message = b.Host + ": " + b.Message
		}
		cli.PrintWithCommand(out, b.Message, b.Command)
	}
}

// maxPrunable is how many objects and blockers the note of `picket status` lists.
const maxPrunable = 5

// PrintPrunable prints the note of `picket status`.
func PrintPrunable(r *prune.Result, out io.Writer) {
	if r == nil {
		return
	}
	var lines []string
	for _, o := range r.Objects {
		lines = append(lines, fmt.Sprintf("%s (was in %s)", o.Ref, path.Base(o.File)))
	}
	for _, k := range r.Kept {
		lines = append(lines, fmt.Sprintf("%s (was in %s; kept: %s)", k.Ref, path.Base(k.File), k.Message))
	}
	fmt.Fprintln(out, "Removed from the manifests directory, but still in the fleet:")
	for _, line := range lines[:min(len(lines), maxPrunable)] {
		fmt.Fprintf(out, "    %s\n", line)
	}
	if more := len(lines) - maxPrunable; more > 0 {
		fmt.Fprintf(out, "    and %d more (picket prune --dry-run lists all)\n", more)
	}
	switch {
	case len(r.Objects) == 0:
	case len(r.Blockers) == 0:
		cli.PrintWithCommand(out, "To delete "+cli.Pluralize(len(r.Objects), "object")+":", "picket prune")
	default:
		fmt.Fprintln(out, "Pruning is blocked.")
		printBlockers(r.Blockers[:min(len(r.Blockers), maxPrunable)], out)
	}
	fmt.Fprintln(out)
}
