package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/agent/manifest"
)

// checkCommand is `picket check` with its flags.
type checkCommand struct {
	factory    cmdutil.Factory
	streams    genericiooptions.IOStreams
	files      []string
	recursive  bool
	nodeLabels map[string]string
	output     *genericclioptions.PrintFlags
}

func newCheckCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	c := &checkCommand{factory: f, streams: streams, output: genericclioptions.NewPrintFlags("")}
	cmd := &cobra.Command{
		Use:                   "check (FILE | DIRECTORY | -)...",
		DisableFlagsInUseLine: true,
		Short:                 "Check manifests, and show where they would run",
		Long: templates.LongDesc(`
			Check manifests, and show where they would run. Nothing is changed.

			Every error is told, by line and field, and every field that picket does not honour. Objects that need Kubernetes do nothing here:
			what they are for, and what does their work instead, is said once for all of a sort.

			Of each daemon set the hosts are named that would run it, and why the others would not. For that an agent is asked, and so it is
			whether the fleet has the config maps and secrets that no file brings. Without an agent the rest is checked all the same.

			The exit code is 1 when there is an error. Warnings are none.`),
		Example: templates.Examples(`
			# Would this work, and where?
			picket check web.yaml

			# All manifests in a directory and below
			picket check -R manifests/

			# What kustomize or helm makes
			picket kustomize overlays/prod | picket check -

			# Would a host with these labels run it?
			picket check web.yaml --node-labels=disktype=ssd,zone=a`),
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]cobra.Completion, cobra.ShellCompDirective) {
			return []cobra.Completion{"yaml", "yml", "json"}, cobra.ShellCompDirectiveFilterFileExt
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			c.files = append(args, c.files...)
			if len(c.files) == 0 {
				return cmdutil.UsageErrorf(cmd, "a file, a directory or - for stdin is needed")
			}
			return c.run(cmd)
		},
	}
	cmdutil.AddJsonFilenameFlag(cmd.Flags(), &c.files, "Manifest, or directory of manifests, to check.")
	cmd.Flags().BoolVarP(&c.recursive, "recursive", "R", false, "Look into the directories below, too.")
	cmd.Flags().StringToStringVar(&c.nodeLabels, "node-labels", nil, "Ask about a host with these labels and no taints, in place of the fleet's.")
	addOutput(cmd, c.output)
	return cmd
}

func (c *checkCommand) run(cmd *cobra.Command) error {
	files, err := c.readFiles()
	if err != nil {
		return err
	}
	report := newCheckReport(files)
	if target, targetErr := c.resolveTarget(cmd.Context()); targetErr != nil {
		fmt.Fprintf(c.streams.ErrOut, "Warning: where it would run is not known: %v\n", targetErr)
	} else if err := report.checkAgainst(cmd.Context(), files, target); err != nil {
		return err
	}
	err = printResult(c.output, report, c.streams.Out, report.print)
	if err == nil && report.Errors > 0 {
		err = cmdutil.ErrExit
	}
	return err
}

// readFiles finds the manifests as kubectl does, and checks each of them.
func (c *checkCommand) readFiles() ([]manifest.CheckedFile, error) {
	var files []manifest.CheckedFile
	for _, path := range c.files {
		switch {
		case path == "-":
			data, err := io.ReadAll(c.streams.In)
			if err != nil {
				return nil, fmt.Errorf("cannot read stdin: %w", err)
			}
			files = append(files, manifest.Check("stdin", data))
			continue
		case isPipe(path): // <(helm template .)
			data, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			files = append(files, manifest.Check(path, data))
			continue
		case strings.HasPrefix(path, "http://"), strings.HasPrefix(path, "https://"):
			return nil, fmt.Errorf("%s is not fetched: curl -L %s | picket check -", path, path)
		}
		found, err := resource.ExpandPathsToFileVisitors(nil, path, c.recursive, resource.FileExtensions, nil)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("the path %q does not exist", path) // kubectl's text
		}
		if err != nil {
			return nil, err
		}
		for _, f := range found {
			if file, ok := f.(*resource.FileVisitor); ok {
				files = append(files, manifest.CheckFile(file.Path))
			}
		}
	}
	if len(files) == 0 {
		return nil, errors.New("there are no manifests: files named *.yaml, *.yml and *.json are read")
	}
	return files, nil
}

// isPipe reports whether path is a pipe. A directory of manifests must not contain one: reading it could block for ever.
func isPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&fs.ModeNamedPipe != 0
}
