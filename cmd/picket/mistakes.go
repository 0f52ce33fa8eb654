package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
)

// This file handles what users type who know Docker and systemd, but not kubectl.

// adviceForWords replaces cobra's suggestions, which only compare spellings.
var adviceForWords = map[string]string{
	"rollback":  "To return to the previous revision, run: picket rollout undo ds/NAME",
	"undo":      "To return to the previous revision, run: picket rollout undo ds/NAME",
	"rm":        "To remove a daemon, run: picket delete ds/NAME",
	"ps":        "To list the pods of all hosts, run: picket get pods -o wide",
	"uninstall": "To remove a daemon, run: picket delete ds/NAME. To remove picket from a host, see: picketd uninstall --help",
}

// unknownCommand matches cobra's error, which has no type.
var unknownCommand = regexp.MustCompile(`^unknown command "(\w+)" for "picket"`)

func explainUnknownCommand(err error) error {
	if err == nil {
		return nil
	}
	match := unknownCommand.FindStringSubmatch(err.Error())
	if match == nil || adviceForWords[match[1]] == "" {
		return err
	}
	return fmt.Errorf("%s\n%s", match[0], adviceForWords[match[1]])
}

// suggestDaemonSets adds advice to kubectl's error for a subcommand of rollout whose only argument is a name without a type.
func suggestDaemonSets(root *cobra.Command) {
	beforeEachCommand(root, func(cmd *cobra.Command, args []string) {
		isRollout := cmd.HasParent() && cmd.Parent().Name() == "rollout"
		if !isRollout || len(args) != 1 {
			return
		}
		cmdutil.BehaviorOnFatal(func(message string, code int) {
			if strings.Contains(message, fmt.Sprintf("doesn't have a resource type %q", args[0])) {
				message = fmt.Sprintf("%s\nFor a DaemonSet, run: %s ds/%s", strings.TrimSpace(message), cmd.CommandPath(), args[0])
			}
			cli.ExitWithMessage(message, code)
		})
	})
}

var (
	// commandsWithTypes take TYPE or TYPE/NAME as their first argument, and commandsWithNames take NAME or TYPE/NAME.
	commandsWithTypes = strings.Fields("annotate delete describe edit explain get label patch taint wait")
	commandsWithNames = strings.Fields("cordon drain logs uncordon")

	hostByName = regexp.MustCompile(`^hosts?(/[-.\w]*\w)$`) // not host/rack=a or host/rack-, which change a label
)

// acceptHostsAsNodes lets users write the manual's word for a Node.
func acceptHostsAsNodes(root *cobra.Command) {
	topNode := cli.MustFind(root, "top", "node")
	topNode.Aliases = append(topNode.Aliases, "host", "hosts")
	beforeEachCommand(root, func(cmd *cobra.Command, args []string) {
		hasTypes := slices.Contains(commandsWithTypes, cmd.Name())
		hasNames := slices.Contains(commandsWithNames, cmd.Name())
		if cmd.Parent() != root || (!hasTypes && !hasNames) {
			return
		}

		for i := range args {
			args[i] = hostByName.ReplaceAllString(args[i], "node$1")
		}
		if hasTypes && len(args) > 0 {
			args[0] = withNodes(args[0])
		}
	})
}

// withNodes replaces host in a list of types. With -f, the first argument is KEY=VALUE instead, which stays as it is.
func withNodes(argument string) string {
	if strings.Contains(argument, "=") {
		return argument
	}
	types := strings.Split(argument, ",")
	for i, name := range types {
		if name == "host" || name == "hosts" {
			types[i] = "nodes"
		}
	}
	return strings.Join(types, ",")
}

// beforeEachCommand calls prepare before a command runs. The command gets the same slice of arguments.
func beforeEachCommand(root *cobra.Command, prepare func(cmd *cobra.Command, args []string)) {
	next := root.PersistentPreRunE
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		prepare(cmd, args)
		return next(cmd, args)
	}
}
