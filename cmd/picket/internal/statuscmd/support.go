package statuscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
)

// supportOptions are the flags of support-bundle, and the version of picket.
type supportOptions struct {
	hosts      []string
	selector   string
	allHosts   bool
	maxHosts   int
	since      time.Duration
	cpuProfile time.Duration
	version    string
}

// NewSupportBundleCommand returns `picket support-bundle`.
func NewSupportBundleCommand(f cmdutil.Factory, streams genericiooptions.IOStreams, version string) *cobra.Command {
	o := supportOptions{version: version}
	cmd := &cobra.Command{
		Use:   "support-bundle [FILE | -]",
		Short: "Collect an archive for troubleshooting, without Secrets or keys",
		Long: templates.LongDesc(`
			Write a tar.gz archive with the fleet's status, versions, Nodes, DaemonSets, Jobs, pods and events. For doors and hosts with
			problems, the archive also contains picketd's configuration, log and profiles; collecting these requires the admin role.

			The archive contains no Secrets, ConfigMaps, keys, or values of environment variables. The command reads Secrets only to
			redact their values in the other files. Names, addresses, commands and the audit log remain, so review the archive before
			you share it.

			The exit code is 2 if the archive was written but is incomplete. README.txt in the archive lists what is missing.`),
		Example: templates.Examples(`
			# Write picket-support-DATE-TIME.tar.gz
			picket support-bundle

			# Add two hosts, and keep only the last hour of each log
			picket support-bundle case.tar.gz --hosts=host-07,host-08 --since=1h`),
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.validate(); err != nil {
				return cmdutil.UsageErrorf(cmd, "%v", err)
			}
			name := "picket-support-" + time.Now().UTC().Format("20060102-150405")
			return writeSupportBundle(cmd.Context(), f, o, name, append(args, name+".tar.gz")[0], streams)
		},
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&o.hosts, "hosts", nil, "Also collect from these hosts.")
	flags.StringVarP(&o.selector, "selector", "l", "", "Also collect from the hosts that match this label selector.")
	flags.BoolVar(&o.allHosts, "all-hosts", false, "If true, collect from all hosts.")
	flags.IntVar(&o.maxHosts, "max-hosts", 20, "Maximum number of doors and hosts with problems to collect from.")
	flags.DurationVar(&o.since, "since", 0, "Keep only log lines that are newer than this, such as 2h. Defaults to all lines.")
	flags.DurationVar(&o.cpuProfile, "cpu-profile", 2*time.Second, "Duration of each host's CPU profile, at most 1m; 0 records none.")
	_ = cmd.RegisterFlagCompletionFunc("hosts", cli.CompleteNodeNames(f)) // fails only for an unknown flag
	return cmd
}

func (o supportOptions) validate() error {
	if _, err := labels.Parse(o.selector); err != nil {
		return fmt.Errorf("--selector: %w", err)
	}
	switch {
	case o.maxHosts < 0:
		return errors.New("--max-hosts must not be negative")
	case o.since < 0:
		return errors.New("--since must not be negative")
	case o.cpuProfile < 0 || o.cpuProfile > time.Minute:
		return errors.New("--cpu-profile must be between 0 and 1m")
	}
	return nil
}

// writeSupportBundle writes the archive to path, with its files in the directory name.
func writeSupportBundle(ctx context.Context, f cmdutil.Factory, o supportOptions, name, path string, streams genericiooptions.IOStreams) error {
	var b *bundle
	err := createOutput(path, streams.Out, func(out io.Writer) error {
		b = newBundle(out, name)
		c, err := newCollector(f, o, b, streams.ErrOut)
		if err != nil {
			return err
		}
		if err := c.collect(ctx); err != nil {
			return err
		}
		return b.close()
	})
	if err != nil {
		return err
	}
	for _, note := range b.notes {
		fmt.Fprintln(streams.ErrOut, note)
	}
	fmt.Fprintf(streams.ErrOut, "Wrote %s. Review it before you share it: README.txt in the archive describes its contents.\n", path)
	const maxShown = 20
	missing := b.missing
	if more := len(missing) - maxShown; more > 0 {
		missing = append(missing[:maxShown], fmt.Sprintf("%d more are listed in README.txt", more))
	}
	if len(missing) > 0 {
		return cli.IncompleteError("could not collect:\n  %s", strings.Join(missing, "\n  "))
	}
	return nil
}

// createOutput calls write with a new file that only its owner can read, or with stdout for "-". It removes the file after an error.
func createOutput(path string, stdout io.Writer, write func(io.Writer) error) error {
	if path == "-" {
		return write(stdout)
	}
	out, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("%w: choose another file, or - for stdout", err)
	}
	if err := errors.Join(write(out), out.Close()); err != nil {
		_ = os.Remove(path) // the first error is the useful one
		return err
	}
	return nil
}
