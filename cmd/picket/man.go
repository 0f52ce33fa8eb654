package main

import (
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"
)

// newManCommand returns a hidden command for packages and installers.
func newManCommand(root *cobra.Command) *cobra.Command {
	return &cobra.Command{
		Use:                   "man DIRECTORY",
		DisableFlagsInUseLine: true,
		Hidden:                true,
		Short:                 "Write the manual pages to a directory",
		Long: templates.LongDesc(`
			Write the manual pages of all commands to a directory.`),
		Example: templates.Examples(`
			# Install the manual pages
			picket man /usr/local/share/man/man1`),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return cmdutil.UsageErrorf(cmd, "exactly one DIRECTORY is required")
			}
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			renameRecursively(root)
			root.PersistentFlags().Lookup("cache-dir").DefValue = "~/.cache/picket" // not the directory of the user who writes the pages
			return doc.GenManTreeFromOpts(root, doc.GenManTreeOptions{
				Header: &doc.GenManHeader{Source: "picket " + version, Manual: "picket"}, Path: args[0], CommandSeparator: "-",
			})
		},
	}
}

// renameRecursively replaces kubectl by picket in the texts of all commands; help does that for one command at a time.
func renameRecursively(cmd *cobra.Command) {
	renameInCommand(cmd)
	for _, c := range cmd.Commands() {
		renameRecursively(c)
	}
}
