package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
)

// newManCommand returns a hidden command for packages and installers.
func newManCommand(root *cobra.Command) *cobra.Command {
	return &cobra.Command{
		Use:    "man DIRECTORY",
		Hidden: true,
		Short:  "Write the manual pages to a directory",
		Long:   "Write picketd(8) and picketd.yaml(5) to the subdirectories man8 and man5 of a directory, such as /usr/local/share/man.",
		Args:   cobra.ExactArgs(1),
		RunE:   func(_ *cobra.Command, args []string) error { return writeManual(root, args[0]) },
	}
}

func writeManual(root *cobra.Command, dir string) error {
	programs, files := filepath.Join(dir, "man8"), filepath.Join(dir, "man5")
	if err := errors.Join(os.MkdirAll(programs, 0o755), os.MkdirAll(files, 0o755)); err != nil {
		return err
	}
	root.DisableAutoGenTag = true
	header := doc.GenManHeader{Section: "8", Source: "picket " + version, Manual: "picket"}
	if err := doc.GenManTreeFromOpts(root, doc.GenManTreeOptions{Header: &header, Path: programs, CommandSeparator: "-"}); err != nil {
		return err
	}
	f, err := os.Create(filepath.Join(files, "picketd.yaml.5"))
	if err != nil {
		return err
	}
	header = doc.GenManHeader{Section: "5", Source: header.Source, Manual: header.Manual}
	return errors.Join(doc.GenMan(configurationPage(), &header, f), f.Close())
}

// configurationPage documents every key with its help tag. It returns a command, because cobra generates pages only from commands.
func configurationPage() *cobra.Command {
	text := &strings.Builder{}
	fmt.Fprintf(text, `picketd reads its configuration from the YAML file %s. If the file does not exist, all keys have their default values. This
page writes the key **listen** in the section **api** as **api.listen**. Run **picketd check** to validate the file.

# KEYS
`, defaultFile)
	defaults, plain := defaultConfig(), strings.NewReplacer("*", `\*`, "_", `\_`)
	for _, k := range keys {
		fmt.Fprintf(text, "**%s**\n: %s", k.name, plain.Replace(k.help))
		if value := k.format(k.get(&defaults)); value != "" {
			fmt.Fprintf(text, " (default %s)", plain.Replace(value))
		}
		text.WriteString("\n\n")
	}
	text.WriteString("# SEE ALSO\n**picketd(8)**, **picket(1)**")
	page := &cobra.Command{Use: "picketd.yaml", Short: "configuration of picketd", Long: text.String(), DisableFlagsInUseLine: true, DisableAutoGenTag: true}
	page.Flags().Bool("help", false, "") // replaces cobra's default flag: a file has no flags
	_ = page.Flags().MarkHidden("help")  // fails only for an unknown flag
	return page
}
