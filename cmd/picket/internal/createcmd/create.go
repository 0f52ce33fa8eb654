// Package createcmd has `picket create daemonset`, which converts a command line of docker run or a compose file.
package createcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/cmd/picket/internal/convert"
	"github.com/picketd/picket/cmd/picket/internal/deploy"
	"github.com/picketd/picket/internal/manifest"
)

// The help is not passed through kubectl's templates, which would cost time at the start of every command.
const (
	long = `Create a DaemonSet from a command line of docker run, or one for each service of a compose file.

After NAME come the flags, the image and the arguments of docker run. The flags of this command come before the image. Where both have a flag, as with -v and --user, it is Docker's after NAME.

A file that is mounted by a relative path becomes a ConfigMap. Passwords, env files and private files become a Secret. An absolute path is a path on each host. A setting that cannot be converted is an error that names the alternative.

With the image localhost/picket-host, the arguments are a program that is installed on the hosts.`
	example = `  # Run node-exporter on every host
  picket create daemonset node-exporter --net=host --pid=host -v /:/host:ro,rslave prom/node-exporter:v1.9.1 --path.rootfs=/host

  # Write the manifest for a compose file
  picket create daemonset --from-compose compose.yaml --dry-run=client -o yaml >shipper.yaml

  # Update a DaemonSet after you have changed its compose file
  picket apply -f compose.yaml --wait

  # Run a program of the hosts with your configuration file
  picket create daemonset syslog -v ./syslog-ng.conf:/etc/syslog-ng/syslog-ng.conf:ro localhost/picket-host syslog-ng --foreground`
)

// command is `picket create daemonset` with its flags.
type command struct {
	factory      cmdutil.Factory
	streams      genericiooptions.IOStreams
	output       *genericclioptions.PrintFlags
	composeFiles []string
	nodeSelector map[string]string
	isForProgram bool // the Ansible collection reads the output

	run      *convert.RunLine // nil with composeFiles
	services []string         // of composeFiles; all if empty
}

// NewDaemonSetCommand returns `picket create daemonset`.
func NewDaemonSetCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	c := &command{factory: f, streams: streams, output: genericclioptions.NewPrintFlags("created")}
	cmd := &cobra.Command{
		Use:                   "daemonset (NAME [DOCKER-FLAG]... IMAGE [ARGUMENT]... | --from-compose=FILE [SERVICE]...)",
		DisableFlagsInUseLine: true,
		Aliases:               []string{"ds"},
		Short:                 "Create a DaemonSet from a docker run line or a compose file",
		Long:                  long,
		Example:               example,
		Args:                  c.parseArguments, // cobra calls it before the connection is chosen
		RunE:                  func(cmd *cobra.Command, _ []string) error { return c.create(cmd) },
	}
	cmd.Flags().SetInterspersed(false)
	cmd.Flags().StringArrayVar(&c.composeFiles, "from-compose", nil, "The compose file to convert, or its directory. Repeat the flag to merge several files.")
	cmd.Flags().StringToStringVar(&c.nodeSelector, "node-selector", nil, "Run only on the hosts with these labels, such as role=web.")
	cmd.Flags().BoolVar(&c.isForProgram, "for-ansible", false, "Do not warn that the output has a Secret.")
	_ = cmd.Flags().MarkHidden("for-ansible") // fails only for an unknown flag
	cmdutil.AddDryRunFlag(cmd)
	c.output.AddFlags(cmd)
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return cmdutil.UsageErrorf(cmd, "%v. The flags of docker run come after NAME", err)
	})
	return cmd
}

// parseArguments parses what follows the first argument, where cobra has stopped.
func (c *command) parseArguments(cmd *cobra.Command, args []string) (err error) {
	if len(c.composeFiles) == 0 && !slices.ContainsFunc(args[:min(2, len(args))], isComposeFlag) {
		c.run, err = convert.ParseRunLine(args, cmd.Flags())
	} else {
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		flags.AddFlagSet(cmd.Flags())
		err = flags.Parse(args)
		c.services = flags.Args()
	}
	switch help, _ := cmd.Flags().GetBool("help"); {
	case help:
		return pflag.ErrHelp
	case err != nil:
		return cmdutil.UsageErrorf(cmd, "%v", err)
	case c.run != nil && len(c.composeFiles) > 0:
		return cmdutil.UsageErrorf(cmd, "--from-compose cannot be combined with an image")
	}
	return nil
}

func isComposeFlag(arg string) bool { return strings.HasPrefix(arg, "--from-compose") }

func (c *command) create(cmd *cobra.Command) error {
	dryRun, err := cmdutil.GetDryRunStrategy(cmd)
	if err != nil {
		return err
	}
	cmdutil.PrintFlagsWithDryRunStrategy(c.output, dryRun)
	printer, err := c.output.ToPrinter()
	if err != nil {
		return err
	}
	r, err := c.convert(cmd, dryRun)
	if err != nil {
		return err
	}
	if dryRun == cmdutil.DryRunClient { // otherwise the door warns
		for _, w := range r.Checked.File.Warnings {
			r.Warnings = append(r.Warnings, fmt.Sprintf("%s: %s", w.Ref, w))
		}
	}
	if c.output.OutputFlagSpecified() && !c.isForProgram && slices.ContainsFunc(r.Manifests, isSecret) {
		r.Warnings = append(r.Warnings, "the output has a Secret: encrypt the file before you commit it")
	}
	r.PrintWarnings(cli.Escaping(c.streams.ErrOut))
	r.PrintNotes(cli.Escaping(c.streams.ErrOut))
	if dryRun != cmdutil.DryRunClient {
		if err := c.createAll(cmd.Context(), r, dryRun == cmdutil.DryRunServer); err != nil {
			return err
		}
	}
	for _, object := range r.Manifests {
		if err := printer.PrintObj(object, c.streams.Out); err != nil {
			return err
		}
	}
	return nil
}

func isSecret(object *unstructured.Unstructured) bool { return object.GetKind() == manifest.KindSecret }

func (c *command) convert(cmd *cobra.Command, dryRun cmdutil.DryRunStrategy) (_ *convert.Result, err error) {
	options := convert.Options{NodeSelector: c.nodeSelector, FollowsDirectory: !c.isForProgram}
	options.Namespace, _ = cmd.Flags().GetString("namespace")
	if dryRun != cmdutil.DryRunClient {
		options.Namespace, _, err = c.factory.ToRawKubeConfigLoader().Namespace()
		if err != nil {
			return nil, err
		}
	}
	if c.run != nil {
		return c.run.Convert(options)
	}
	return convert.Compose(cmd.Context(), c.composeFiles, c.services, options)
}

// createAll creates the objects, unless a DaemonSet exists. It replaces the ConfigMaps and Secrets that a deleted DaemonSet has left.
func (c *command) createAll(ctx context.Context, r *convert.Result, onlyDryRun bool) error {
	d, err := deploy.Prepare(ctx, c.factory, deploy.Input{Objects: r.Checked.File.Objects})
	if err != nil {
		return errors.Join(err, errors.New("nothing was created"))
	}
	for _, change := range d.Changes {
		if ds, exists := change.Before.(*appsv1.DaemonSet); exists {
			return fmt.Errorf("daemonsets.apps %q already exists, so nothing was created. To update it, %s", ds.Name, c.howToUpdate())
		}
	}
	d.Warn(c.streams.ErrOut)
	if onlyDryRun {
		return d.Try(ctx)
	}
	return d.Write(ctx, func(deploy.Change) error { return nil })
}

func (c *command) howToUpdate() string {
	isWholeProject := c.run == nil && len(c.services)+len(c.nodeSelector) == 0
	if isWholeProject {
		return "run: picket apply --wait -f " + strings.Join(c.composeFiles, " -f ")
	}
	return "add --dry-run=client -o yaml (before the image, if the line has one), and pipe the output into: picket apply --wait -f -"
}

// ExplainRun makes `picket run` say that it is not docker run for the fleet.
func ExplainRun(root *cobra.Command, streams genericiooptions.IOStreams) {
	const note = "picket run starts one pod on one host. To run a daemon on every host, use: picket create daemonset"
	run := cli.MustFind(root, "run")
	run.Short, run.Long = "Run an image in one pod on one host", note
	run.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return cmdutil.UsageErrorf(cmd, "%v. %s", err, note) })
	run.PreRun = func(cmd *cobra.Command, _ []string) {
		if !slices.ContainsFunc([]string{"quiet", "stdin", "attach", "dry-run", "output"}, cmd.Flags().Changed) {
			fmt.Fprintln(streams.ErrOut, "Note:", note)
		}
	}
}
