package main

import (
	"regexp"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/picketd/picket/cmd/picket/internal/cli"
)

// kubectlName matches kubectl as the name of the command, not as a part of an annotation, a field manager or an address.
var kubectlName = regexp.MustCompile(`(^|[^\w./-])kubectl($|[^\w./-]|[.-]?(?:\s|$))`)

// renameInHelp replaces kubectl by picket in the help of kubectl's commands. It does so when a help text is printed, not at every
// start.
func renameInHelp(root *cobra.Command) {
	help, usage := root.HelpFunc(), root.UsageFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		renameInCommand(cmd)
		help(cmd, args)
	})
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		renameInCommand(cmd)
		return usage(cmd)
	})
}

func renameInCommand(cmd *cobra.Command) {
	if !cmd.HasParent() || isOwnCommand(cmd) {
		return
	}
	replaceOtherKinds(cmd)
	for _, text := range []*string{&cmd.Short, &cmd.Long, &cmd.Example} {
		*text = replaceKubectl(*text)
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) { f.Usage = replaceKubectl(f.Usage) })
	for _, sub := range cmd.Commands() {
		sub.Short = replaceKubectl(sub.Short)
	}
}

// isOwnCommand reports whether the command is one of picket's own, whose texts mention kubectl on purpose. (The root's do so too.)
func isOwnCommand(cmd *cobra.Command) bool {
	for ; cmd != nil; cmd = cmd.Parent() {
		if cmd.Name() == "pki" {
			return true
		}
	}
	return false
}

func replaceKubectl(text string) string { return kubectlName.ReplaceAllString(text, "${1}picket${2}") }

// rewriteCompletionHelp replaces kubectl's instructions, which would overwrite the completion files of kubectl.
func rewriteCompletionHelp(root *cobra.Command) {
	cmd := cli.MustFind(root, "completion")
	cmd.Long = "Print the completion code for bash, zsh, fish or powershell. The deb and rpm packages already install it for the first three."
	cmd.Example = `  picket completion bash > /etc/bash_completion.d/picket
  picket completion zsh > "${fpath[1]}/_picket"
  picket completion fish > ~/.config/fish/completions/picket.fish
  picket completion powershell >> $PROFILE`
}
