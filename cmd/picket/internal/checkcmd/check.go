// Package checkcmd has `picket check`, and checks the manifests that kubectl's commands read.
package checkcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/cmd/picket/internal/convert"
	"github.com/picketd/picket/internal/manifest"
)

// checkCommand is `picket check` with its flags.
type checkCommand struct {
	factory    cmdutil.Factory
	streams    genericiooptions.IOStreams
	files      []string
	recursive  bool
	nodeLabels map[string]string
	host       string
	isProject  bool // files are a compose project
	output     *genericclioptions.PrintFlags
}

// NewCheckCommand returns `picket check`.
func NewCheckCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	c := &checkCommand{factory: f, streams: streams, output: genericclioptions.NewPrintFlags("")}
	cmd := &cobra.Command{
		Use:                   "check (FILE | DIRECTORY | -)...",
		DisableFlagsInUseLine: true,
		Short:                 "Check manifests and show where they would run",
		Long: templates.LongDesc(`
			Check manifests and show on which hosts they would run. The command changes nothing. A compose file or its directory is
			converted first, as by 'picket apply'.

			The output lists every error with its line and field, and every field that picket ignores. Objects that require Kubernetes
			have no effect in picket; the output lists them with the alternative to use.

			For each DaemonSet and Job, the output shows the hosts that would run it and why the other hosts would not. It also warns
			about ConfigMaps and Secrets that are neither in the files nor in the fleet. These two checks need a connection to an agent.
			All other checks also work offline, such as the one for a key that a pod requires and its ConfigMap or Secret lacks.

			If the pod template has the annotation picket.io/overrides, the output shows which hosts would get which override. With --host,
			the command prints the pods of that host instead, and the errors and warnings go to stderr.

			The exit code is 1 if there is an error. Warnings do not affect the exit code.`),
		Example: templates.Examples(`
			# Check a manifest and show where it would run
			picket check web.yaml

			# Check all manifests in a directory and its subdirectories
			picket check -R manifests/

			# Check the output of kustomize or Helm
			picket kustomize overlays/prod | picket check -

			# Check whether a host with these labels would run the DaemonSet
			picket check web.yaml --node-labels=disktype=ssd,zone=a

			# Print the pod that a host of the fleet would run
			picket check web.yaml --host db-07

			# Print the pod of a host with these labels, without a fleet
			picket check web.yaml --host gpu-01 --node-labels=gpu=true`),
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]cobra.Completion, cobra.ShellCompDirective) {
			return []cobra.Completion{"yaml", "yml", "json"}, cobra.ShellCompDirectiveFilterFileExt
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			c.files = append(args, c.files...)
			if len(c.files) == 0 {
				return cmdutil.UsageErrorf(cmd, "a file, a directory or - for stdin is required")
			}
			return c.run(cmd)
		},
	}
	cmdutil.AddJsonFilenameFlag(cmd.Flags(), &c.files, "The manifest file or directory to check.")
	cmd.Flags().BoolVarP(&c.recursive, "recursive", "R", false, "If true, also check the files in subdirectories.")
	cmd.Flags().StringToStringVar(&c.nodeLabels, "node-labels", nil, "Check against a single host with these labels and no taints, instead of the hosts of the fleet.")
	cmd.Flags().StringVar(&c.host, "host", "", "Print the pods that this host would run, by default as YAML. With --node-labels, this is the name of the host that has those labels.")
	cli.AddOutput(cmd, c.output)
	return cmd
}

func (c *checkCommand) run(cmd *cobra.Command) error {
	files, err := c.readInput(cmd)
	if err != nil {
		return err
	}
	report := newCheckReport(files)
	report.Files[0].Converted = c.isProject
	target, targetErr := c.resolveTarget(cmd.Context())
	if targetErr != nil && c.host != "" {
		return fmt.Errorf("cannot get the labels of %s: %w. Without a fleet, give the labels with --node-labels", c.host, targetErr)
	} else if targetErr != nil {
		fmt.Fprintf(c.streams.ErrOut, "Warning: cannot check on which hosts the DaemonSets would run: %v\n", targetErr)
	} else if err := report.checkAgainst(cmd.Context(), files, target); err != nil {
		return err
	}
	report.addMissingKeys(files, target)
	report.addCNINeeds(files, target)
	report.addUncoveredConfig(files)
	report.addTimingWarnings(files)
	if c.host != "" {
		return c.printPods(report, files, target)
	}
	err = cli.PrintResult(c.output, report, c.streams.Out, report.print)
	noteOpenPorts(c.streams.ErrOut, files)
	if err == nil && report.Errors > 0 {
		err = cmdutil.ErrExit
	}
	return err
}

// readInput converts a compose project, or else reads manifests. The advice of a conversion becomes warnings.
func (c *checkCommand) readInput(cmd *cobra.Command) ([]manifest.CheckedFile, error) {
	var err error
	c.isProject, err = convert.IsProject(c.files)
	if err != nil {
		return nil, err
	} else if !c.isProject {
		return c.readFiles()
	}
	namespace, _ := cmd.Flags().GetString("namespace")
	r, err := convert.Compose(cmd.Context(), c.files, nil, convert.Options{Namespace: namespace})
	if err != nil {
		failed := manifest.CheckedFile{Path: c.files[0]}
		for line := range strings.SplitSeq(err.Error(), "\n") {
			failed.Errors = append(failed.Errors, manifest.Error{Source: failed.Path, Text: strings.TrimPrefix(line, failed.Path+": ")})
		}
		return []manifest.CheckedFile{failed}, nil
	}
	file := r.Checked
	file.Path = c.files[0]
	for _, text := range slices.Concat(r.Warnings, r.Notes) {
		file.File.Warnings = append(file.File.Warnings, manifest.Warning{Text: strings.TrimPrefix(text, file.Path+": ")})
	}
	return []manifest.CheckedFile{file}, nil
}

// readFiles finds the manifests as kubectl does, and checks each of them.
func (c *checkCommand) readFiles() ([]manifest.CheckedFile, error) {
	var files []manifest.CheckedFile
	for _, path := range c.files {
		switch {
		case path == "-":
			data, err := cli.ReadInput(stdinName, c.streams.In, cli.MaxInput)
			if err != nil {
				return nil, err
			}
			files = append(files, manifest.Check("stdin", data))
			continue
		case isPipe(path): // <(helm template .)
			data, err := cli.ReadInputFile(path)
			if err != nil {
				return nil, err
			}
			files = append(files, manifest.Check(path, data))
			continue
		case isURL(path):
			return nil, fmt.Errorf("cannot check the URL %s directly. Run: curl -L %s | picket check -", path, path)
		}
		found, err := findManifests(path, c.recursive)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("the path %q does not exist", path) // kubectl's text
		}
		if err != nil {
			return nil, err
		}
		for _, file := range found {
			files = append(files, manifest.CheckFile(file))
		}
	}
	if len(files) == 0 {
		return nil, errors.New("no manifests found: only files named *.yaml, *.yml and *.json are read")
	}
	return files, nil
}

// findManifests returns the files that kubectl reads for a file or a directory.
func findManifests(path string, recursive bool) (paths []string, err error) {
	found, err := resource.ExpandPathsToFileVisitors(nil, path, recursive, resource.FileExtensions, nil)
	for _, visitor := range found {
		if file, ok := visitor.(*resource.FileVisitor); ok {
			paths = append(paths, file.Path)
		}
	}
	return paths, err
}

func isURL(path string) bool {
	return strings.HasPrefix(path, "http://") || strings.HasPrefix(path, "https://")
}

// isPipe reports whether path is a pipe. A directory of manifests must not contain one: reading it could block for ever.
func isPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&fs.ModeNamedPipe != 0
}
