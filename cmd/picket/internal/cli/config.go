package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	kubectlconfig "k8s.io/kubectl/pkg/cmd/config"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/failover"
)

// configCommands manage the contexts in picket's own configuration file.
type configCommands struct {
	conn    *Connection
	streams genericiooptions.IOStreams
}

// NewConfigCommand replaces kubectl's command, which would change ~/.kube/config.
func NewConfigCommand(conn *Connection, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:                   "config COMMAND",
		DisableFlagsInUseLine: true,
		Short:                 "Manage connections to fleets",
		Long: templates.LongDesc(`
			Manage the connections from this machine to one or more fleets.

			Each fleet is a context in the file picket/config in your configuration directory (~/.config on Linux). Commands use the
			current context, or the context that --context selects. On a host, commands use the local agent unless you pass --context.

			picket never reads KUBECONFIG or ~/.kube/config, so a picket command cannot reach a Kubernetes cluster by accident.`),
		Example: templates.Examples(`
			# Add two fleets, and switch to the second fleet
			picket config add prod.kubeconfig
			picket config add staging.kubeconfig
			picket config use-context staging

			# Run one command against the first fleet
			picket --context=prod status`),
		Run: cmdutil.DefaultSubCommandRun(streams.ErrOut),
	}
	c := configCommands{conn, streams}
	cmd.AddCommand(c.newAdd(), c.newUseContext(), c.newDeleteContext())
	paths := &clientcmd.PathOptions{LoadingRules: &clientcmd.ClientConfigLoadingRules{}}
	for _, reader := range []*cobra.Command{
		kubectlconfig.NewCmdConfigGetContexts(streams, paths), kubectlconfig.NewCmdConfigCurrentContext(streams.Out, paths),
		kubectlconfig.NewCmdConfigView(streams, paths),
	} {
		reader.PreRun = func(*cobra.Command, []string) { paths.GlobalFile = conn.configFile; c.warnIfOverridden() }
		cmd.AddCommand(reader)
	}
	return cmd
}

func (c configCommands) newAdd() *cobra.Command {
	var name string
	var force bool
	cmd := &cobra.Command{
		Use:                   "add (FILE | -) [--name=NAME] [--force]",
		DisableFlagsInUseLine: true,
		Short:                 "Add a fleet from a kubeconfig file",
		Long: templates.LongDesc(`
			Add a fleet from a kubeconfig file as a new context.

			The command copies the certificate and key, so you can delete FILE afterwards. The first context that you add becomes the
			current context. If a door is unreachable, picket fails over to the other doors of the fleet, even if FILE lists only one
			door.`),
		Example: templates.Examples(`
			# Add a fleet; the context gets the name of the fleet
			picket config add ana.kubeconfig

			# Replace the context after the certificate was renewed
			picket config add ana.kubeconfig --force`),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return cmdutil.UsageErrorf(cmd, "exactly one FILE is required, got %d", len(args))
			}
			entry, err := readFleetEntry(args[0], c.streams.In, *c.conn.Flags.Context)
			if err != nil {
				return err
			}
			return c.add(entry, cmp.Or(name, entry.context.Cluster), force)
		},
	}
	cmd.Flags().StringVar(&name, "name", "", "Name of the context. The default is the name of the fleet.")
	cmd.Flags().BoolVar(&force, "force", false, "If true, replace a context of the same name.")
	return cmd
}

func (c configCommands) add(entry *fleetEntry, name string, force bool) error {
	return c.update(func(config *clientcmdapi.Config) (string, error) {
		if config.Contexts[name] != nil && !force {
			return "", fmt.Errorf("%s already has a context %q: choose another --name, or use --force to replace it", c.conn.configFile, name)
		}
		if len(config.Contexts) == 0 {
			config.CurrentContext = name
		}
		removeContext(config, name)
		if config.Clusters[name] != nil || config.AuthInfos[name] != nil {
			return "", fmt.Errorf("%s already has a cluster or user %q: choose another --name", c.conn.configFile, name)
		}
		failover.Enable(entry.cluster)
		entry.context.Cluster, entry.context.AuthInfo = name, name
		config.Contexts[name], config.Clusters[name], config.AuthInfos[name] = entry.context, entry.cluster, entry.user
		next := "It is the current context."
		if config.CurrentContext != name {
			next = "To switch to it, run: " + ShellJoin([]string{"picket", "config", "use-context", name})
		}
		return fmt.Sprintf("Added context %q to %s. %s", name, c.conn.configFile, next), nil
	})
}

func (c configCommands) newUseContext() *cobra.Command {
	cmd := c.newContextCommand("use-context", "Switch to another fleet", func(config *clientcmdapi.Config, name string) string {
		config.CurrentContext = name
		return fmt.Sprintf("Switched to context %q.", name)
	})
	cmd.Aliases = []string{"use"}
	cmd.Long = "Set the current context, which selects the fleet that picket connects to. picket config get-contexts lists the contexts."
	return cmd
}

func (c configCommands) newDeleteContext() *cobra.Command {
	return c.newContextCommand("delete-context", "Delete a context with its certificate and key", func(config *clientcmdapi.Config, name string) string {
		removeContext(config, name)
		if config.CurrentContext == name {
			config.CurrentContext = "" // never switch to another fleet unasked
		}
		return fmt.Sprintf("Deleted context %q from %s.", name, c.conn.configFile)
	})
}

// newContextCommand returns a command for one existing context. change returns the message for the user.
func (c configCommands) newContextCommand(use, short string, change func(config *clientcmdapi.Config, name string) string) *cobra.Command {
	return &cobra.Command{
		Use: use + " NAME", DisableFlagsInUseLine: true, Short: short, Long: short + ".",
		Example: templates.Examples("# " + short + "\npicket config " + use + " staging"),
		Args:    ExactlyOneName, ValidArgsFunction: c.completeContexts,
		RunE: func(_ *cobra.Command, args []string) error {
			return c.update(func(config *clientcmdapi.Config) (string, error) {
				if config.Contexts[args[0]] == nil {
					return "", noContextError(c.conn.configFile, config, args[0])
				}
				return change(config, args[0]), nil
			})
		},
	}
}

func (c configCommands) completeContexts(*cobra.Command, []string, string) (names []string, _ cobra.ShellCompDirective) {
	if config, err := clientcmd.LoadFromFile(c.conn.configFile); err == nil {
		names = slices.Sorted(maps.Keys(config.Contexts))
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// update changes the file, and then prints the message of the change.
func (c configCommands) update(change func(*clientcmdapi.Config) (string, error)) error {
	var message string
	err := UpdateConfigFile(c.conn.configFile, func(config *clientcmdapi.Config) (err error) {
		message, err = change(config)
		return err
	})
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(c.streams.Out, message)
	c.warnIfOverridden()
	return err
}

// warnIfOverridden reports the settings because of which commands might not go where the user expects.
func (c configCommands) warnIfOverridden() {
	warning := ""
	switch {
	case c.conn.configFile != c.conn.machine.configFile: // --kubeconfig
	case c.conn.getenv("PICKET_KUBECONFIG") != "":
		warning = "PICKET_KUBECONFIG is set, so other commands do not use these contexts"
	case c.conn.getenv("PICKET_SOCKET") != "":
		warning = "PICKET_SOCKET is set, so other commands use a context only with --context"
	case c.conn.machine.isHost():
		warning = "this machine is a host, so other commands use its agent unless you pass --context"
	case c.conn.getenv("KUBECONFIG") != "":
		warning = "picket ignores KUBECONFIG and uses " + c.conn.configFile
	}
	if warning != "" {
		fmt.Fprintf(c.streams.ErrOut, "Warning: %s.\n", warning)
	}
}
