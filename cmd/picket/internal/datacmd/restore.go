package datacmd

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/manifest/clustercidr"
	"github.com/picketd/picket/internal/manifest/losses"
)

// restoreCommand is `picket restore` with its flags.
type restoreCommand struct {
	streams        genericiooptions.IOStreams
	identities     []string
	withoutSecrets bool
	replace        bool
	acceptChanged  bool
	ignoreQuota    bool
	dryRun         bool
	list           bool
	output         *genericclioptions.PrintFlags
}

// restoreReport is the result of `picket restore`, and the schema of its -o json and yaml.
type restoreReport struct {
	metav1.TypeMeta `json:",inline"`
	DryRun          bool            `json:"dryRun"`
	Objects         []backup.Result `json:"objects"`
}

// NewRestoreCommand returns `picket restore`.
func NewRestoreCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	c := &restoreCommand{streams: streams, output: genericclioptions.NewPrintFlags("")}
	cmd := &cobra.Command{
		Use:                   "restore (FILE | SNAPSHOT | - | --list)",
		DisableFlagsInUseLine: true,
		Short:                 "Restore objects from a backup or a snapshot",
		Long: templates.LongDesc(`
			Restore the objects from a file that picket backup wrote, into an empty fleet or next to existing objects. You can also
			name one of the snapshots that every door takes automatically; --list shows them.

			Missing objects are restored with their history. Objects that differ from the backup are listed and left unchanged, unless
			you pass --replace. Nothing is deleted. If a DaemonSet is restored unchanged, its pods keep running. Objects that were
			modified or damaged in the file are rejected, and the other objects are restored.

			The exit code is 0 if the fleet has everything in the backup, 2 if objects that differ were kept, and 1 if objects were
			rejected or the restore failed. It is safe to run the command again.`),
		Example: templates.Examples(`
			# Show what would be restored
			picket restore fleet.backup --dry-run

			# Restore the missing objects
			picket restore fleet.backup

			# Also replace the objects that differ, and decrypt the Secrets with a key
			picket restore fleet.backup --replace --identity=backup.key

			# Undo a deletion with a snapshot
			picket restore --list
			picket restore 000042-20270105T093000Z.snapshot`),
		Args: func(cmd *cobra.Command, args []string) error {
			if c.list {
				return cli.NoArguments(cmd, args)
			}
			return exactlyOneFile(cmd, args)
		},
		RunE: cli.WithRESTClient(f, func(ctx context.Context, client *rest.RESTClient, args []string) error {
			if c.list {
				return c.listSnapshots(ctx, client)
			}
			return c.run(ctx, client, args[0])
		}),
	}
	cmd.Flags().BoolVar(&c.list, "list", false, "If true, list the snapshots of the door, and the objects that each would bring back.")
	cmd.Flags().StringSliceVarP(&c.identities, "identity", "i", nil, "File with the age private key that decrypts the Secrets. Can be repeated.")
	cmd.Flags().BoolVar(&c.withoutSecrets, "without-secrets", false, "If true, do not restore Secrets.")
	cmd.Flags().BoolVar(&c.replace, "replace", false, "If true, replace objects that differ from the backup.")
	cmd.Flags().BoolVar(&c.acceptChanged, "accept-changed", false, "If true, restore the file even if it was modified or damaged after the backup.")
	cmd.Flags().BoolVar(&c.ignoreQuota, "ignore-quota", false, "If true, restore all objects even if they exceed the limits of a fleet.")
	cmd.Flags().BoolVar(&c.dryRun, "dry-run", false, "If true, only show what would be restored.")
	cli.AddOutput(cmd, c.output)
	return cmd
}

func (c *restoreCommand) run(ctx context.Context, client *rest.RESTClient, path string) error {
	file, err := c.readBackup(path)
	if err != nil && file.Format == 0 && strings.HasSuffix(path, losses.SnapshotSuffix) { // only picketd has its key
		file, err = c.readSnapshot(ctx, client, path)
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(cli.Escaping(c.streams.ErrOut), "Backup of the fleet %s, taken at %s on %s.\n", file.Fleet, file.Time.Format(time.RFC3339), file.Host)
	for _, problem := range file.Problems {
		fmt.Fprintf(cli.Escaping(c.streams.ErrOut), "Warning: objects may be missing from the backup: %s\n", problem)
	}
	var secrets []backup.Object
	if file.Secrets != "" && !c.withoutSecrets {
		secrets, err = decryptSecrets(file.Secrets, c.identities)
		if err != nil {
			return err
		}
	}
	objects, refused := file.Verify(secrets, !c.withoutSecrets, c.acceptChanged)
	report := restoreReport{TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "Restore"}, DryRun: c.dryRun, Objects: append([]backup.Result{}, refused...)}
	if !c.output.OutputFlagSpecified() {
		c.printResults(refused)
	}
	for _, part := range splitBatches(objects) {
		results, err := cli.Restore(ctx, client, part, backup.Options{Replace: c.replace, IgnoreQuota: c.ignoreQuota, DryRun: c.dryRun})
		if err != nil {
			return err
		}
		report.Objects = append(report.Objects, results...)
		if !c.output.OutputFlagSpecified() {
			c.printResults(results)
		}
	}
	if c.output.OutputFlagSpecified() {
		if err := cli.PrintAs(c.output, report, c.streams.Out); err != nil {
			return err
		}
	}
	return report.exitError()
}

func (c *restoreCommand) readBackup(path string) (file backup.File, err error) {
	in := c.streams.In
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return file, err
		}
		defer f.Close()
		in = f
	}
	text, err := cli.ReadInput(path, in, cli.MaxBundle)
	if err != nil {
		return file, err
	}
	file, err = backup.Parse(text)
	switch {
	case file.Format > backup.Format: // later formats also have these two fields
		return file, fmt.Errorf("%s has backup format %d, but this picket supports formats up to %d: use picket %s or later", path, file.Format, backup.Format, file.Picketd)
	case err != nil && (file.Format == 0 || len(file.Objects) == 0):
		return file, fmt.Errorf("%s is not a picket backup, or is incomplete: %w; use another copy", path, err)
	case err != nil && !c.acceptChanged:
		return file, fmt.Errorf("%s is not a picket backup, or is incomplete: %w; use another copy, or --accept-changed to restore the %d objects up to %s",
			path, err, len(file.Objects), file.Objects[len(file.Objects)-1].Key)
	case err != nil:
		fmt.Fprintf(cli.Escaping(c.streams.ErrOut), "Warning: %s is damaged, and objects may be missing: %v\n", path, err)
	case file.Format == 0:
		return file, fmt.Errorf("%s is not a picket backup: it has no format field", path)
	}
	return file, nil
}

// maxBatchBytes limits the objects in one request, so that the agent processes each request quickly.
const maxBatchBytes = 1 << 20

// splitBatches divides the objects into requests. DaemonSets come last, with their snapshots: their pods need the other objects. So do
// ClusterCIDRs, or doors would assign new pod ranges before the former ones are restored.
func splitBatches(objects []backup.Object) [][]backup.Object {
	isLast := func(o backup.Object) bool {
		kind, _, _ := strings.Cut(o.Key, "/")
		return kind == manifest.KindDaemonSet || isSnapshot(o) || kind == clustercidr.Kind
	}
	last := slices.Concat( // a DaemonSet must find its snapshots, also those among the Secrets
		slices.DeleteFunc(slices.Clone(objects), func(o backup.Object) bool { return !isSnapshot(o) }),
		slices.DeleteFunc(slices.Clone(objects), func(o backup.Object) bool { return !isLast(o) || isSnapshot(o) }),
	)
	var all [][]backup.Object
	size := maxBatchBytes
	for _, o := range append(slices.DeleteFunc(slices.Clone(objects), isLast), last...) {
		size += len(o.Body)
		if size > maxBatchBytes {
			all, size = append(all, nil), len(o.Body)
		}
		all[len(all)-1] = append(all[len(all)-1], o)
	}
	return all
}

func (c *restoreCommand) printResults(results []backup.Result) {
	suffix := ""
	if c.dryRun {
		suffix = " (dry run)"
	}
	for _, r := range results {
		text := string(r.Outcome)
		switch r.Outcome {
		case backup.Kept:
			text = "differs, kept"
		case backup.Refused:
			text = "rejected: " + r.Message
		}
		fmt.Fprintf(cli.Escaping(c.streams.Out), "%s %s%s\n", r.Object, text, suffix)
	}
}

// exitError returns an error if objects were refused, or were kept although they differ from the backup.
func (r restoreReport) exitError() error {
	count := map[backup.Outcome]int{}
	for _, o := range r.Objects {
		count[o.Outcome]++
	}
	switch {
	case count[backup.Refused] > 0:
		return fmt.Errorf("objects were rejected (%d)", count[backup.Refused])
	case count[backup.Kept] > 0:
		return cli.IncompleteError("objects that differ from the backup were kept (%d): use --replace to overwrite them", count[backup.Kept])
	}
	return nil
}
