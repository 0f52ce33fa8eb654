package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	kubectl "k8s.io/kubectl/pkg/cmd"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"
)

// removedCommands lists the kubectl commands that picket removes, by parent command: the commands for kubeconfig contexts and preferences
// in ~/.kube (both would apply Kubernetes settings to picket), for plugins, and for kinds that have no effect here.
var removedCommands = map[string]string{
	"":       "config kuberc plugin cluster-info certificate expose scale autoscale alpha",
	"auth":   "reconcile",
	"create": "clusterrole clusterrolebinding cronjob deployment ingress job poddisruptionbudget priorityclass quota role rolebinding service serviceaccount token",
	"set":    "subject",
}

// newCommand returns the whole command line. No connection or file is opened before a command needs it.
func newCommand(streams genericiooptions.IOStreams, lookupEnv func(string) (string, bool)) *cobra.Command {
	flags := genericclioptions.NewConfigFlags(true).WithDiscoveryBurst(300).WithDiscoveryQPS(50).WithWarningPrinter(streams)
	// Callers are identified by their certificate or by the socket's mode. An impersonated user has only a name and groups.
	flags.BearerToken, flags.ImpersonateUID, flags.ImpersonateUserExtra = nil, nil, nil
	*flags.CacheDir = cacheDir()
	conn := &connection{flags: flags, lookupEnv: lookupEnv, machine: thisMachine(), warnings: streams.ErrOut, defaultCache: *flags.CacheDir}
	flags.WithWrapConfigFn(conn.configure)

	// Without arguments and a plugin handler, kubectl reads no preferences and runs no plugins.
	root := withoutPlugins(func() *cobra.Command {
		return kubectl.NewKubectlCommand(kubectl.KubectlOptions{ConfigFlags: flags, IOStreams: streams})
	})
	root.Use = "picket"
	root.Version = version
	root.Short = "Run Kubernetes DaemonSets on plain Linux servers"
	root.Long = `picket runs Kubernetes DaemonSets on plain Linux servers, without Kubernetes.

Each server (a host) runs the agent picketd, and the hosts together form a fleet. Most commands work as in kubectl.

On a host, picket connects to the local agent. From another machine, use --kubeconfig or 'picket config add'. Every host can show
the state of the fleet. To make changes, connect to a door: a host that accepts writes and holds all Secrets.

To get started, run 'picket apply -f FILE' and then 'picket status'.`
	for parent, names := range removedCommands {
		removeSubcommands(mustFind(root, strings.Fields(parent)...), strings.Fields(names))
	}
	addPicketCommands(root, conn, streams)
	setHelpGroups(root)
	root.PersistentFlags().StringVar(&conn.socket, "socket", "", "Path to the Unix socket of the agent (also PICKET_SOCKET; default "+defaultSocket+")")
	root.PersistentFlags().Lookup("kubeconfig").Usage = "Path to a kubeconfig file, to connect to a door over the network instead of the local socket (also PICKET_KUBECONFIG)"
	_ = root.PersistentFlags().MarkHidden("kuberc") // fails only for an unknown flag
	renameInHelp(root)
	prepareConnection(root, conn)
	return root
}

// addPicketCommands adds picket's own commands, and the functions for DaemonSets that kubectl's commands lack.
func addPicketCommands(root *cobra.Command, conn *connection, streams genericiooptions.IOStreams) {
	f := cmdutil.NewFactory(conn.flags)
	root.AddCommand(
		newStatusCommand(f, streams), newWhyCommand(f, streams), newDashboardCommand(f, streams), newCheckCommand(f, streams),
		newClusterInfoCommand(f, conn, streams), newAdmitCommand(f, streams), newLeaveCommand(f, conn, streams), newFinishUpgradeCommand(f, streams),
		newImageCommand(f, streams), newBackupCommand(f, streams), newRestoreCommand(f, streams), newPKICommand(f, streams), newTokenCommand(f, streams), newManCommand(root),
	)
	root.AddCommand(newConfigCommand(conn, streams), newPruneCommand(f, streams), newEachCommand(f, streams))
	root.AddCommand(newInitCommand(f, streams), newJoinCommand(f, streams), newRebootCommand(f, conn, streams))
	mustFind(root, "rollout").AddCommand(newPromoteCommand(f, streams))
	pauseDaemonSets(root, f)
	extendRolloutHistory(f)
	replaceUndoWarning(root, f, streams)
	addNodeLogs(root, f, streams.Out)
	root.AddCommand(newSupportBundleCommand(f, streams))
	addFastList(root, f, streams.Out)
	addRolloutProgress(root, f, streams.ErrOut)
	addApplyWait(root, f, streams, addManifestCheck(root, streams))
	addJobWait(root, f, streams)
	explainVersion(root)
}

// mustFind returns a built-in command. It panics if an upgrade of kubectl has removed the command, which every test then shows.
func mustFind(root *cobra.Command, path ...string) *cobra.Command {
	cmd, unknown, err := root.Find(path)
	if err != nil || len(unknown) > 0 {
		panic("there is no command " + strings.Join(path, " "))
	}
	return cmd
}

func removeSubcommands(parent *cobra.Command, names []string) {
	for _, c := range parent.Commands() {
		if slices.Contains(names, c.Name()) {
			parent.RemoveCommand(c)
		}
	}
}

// helpGroups are the sections of `picket help`. All other commands come last, under "Other Commands".
var helpGroups = []struct{ title, commands string }{
	{"Set up a fleet:", "init join token config"},
	{"Deploy DaemonSets:", "check apply create diff edit replace patch set delete prune rollout label annotate image"},
	{"Inspect and troubleshoot:", "status why dashboard get describe events logs top wait explain cluster-info support-bundle"},
	{"Access containers:", "exec cp attach port-forward debug run"},
	{"Manage hosts:", "each cordon uncordon drain taint reboot leave admit"},
	{"Maintain the fleet:", "pki backup restore finish-upgrade"},
}

// setHelpGroups replaces kubectl's sections, because one of them would list kubectl's plugins.
func setHelpGroups(root *cobra.Command) {
	var sections templates.CommandGroups
	for _, g := range helpGroups {
		section := templates.CommandGroup{Message: g.title}
		for _, name := range strings.Fields(g.commands) {
			section.Commands = append(section.Commands, mustFind(root, name))
		}
		sections = append(sections, section)
	}
	templates.ActsAsRootCommand(root, []string{"options"}, sections...)
}

// prepareConnection chooses the connection after the flags are parsed and before any command runs.
func prepareConnection(root *cobra.Command, conn *connection) {
	next := root.PersistentPreRunE
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if isCompletionRequest(cmd) {
			// The flags of the command line to complete are still unparsed arguments; unknown ones do not matter. kubectl's own
			// preparation is skipped, because it would offer kubectl's plugins.
			unknown := root.PersistentFlags().ParseErrorsAllowlist
			root.PersistentFlags().ParseErrorsAllowlist.UnknownFlags = true
			_ = root.PersistentFlags().Parse(args)
			root.PersistentFlags().ParseErrorsAllowlist = unknown
			conn.selectEndpoint()
			_ = conn.enableFailover() // completions show no errors
			return nil
		}
		if err := conn.prepare(cmd); err != nil {
			return err
		}
		return next(cmd, args)
	}
}

func isCompletionRequest(cmd *cobra.Command) bool {
	return cmd.Name() == cobra.ShellCompRequestCmd || cmd.Name() == cobra.ShellCompNoDescRequestCmd
}

// offlineCommands are the commands that need no agent, or are useful without one.
var offlineCommands = []string{"check", "completion", "config", "help", "kustomize", "man", "options", "pki", "version"}

// needsAgent reports whether the command certainly needs the agent. If that is uncertain it returns false, and the command's own request
// fails.
func needsAgent(cmd *cobra.Command) bool {
	if cmd.HasSubCommands() && cmd.Flags().NFlag() == 0 {
		return false // it prints its help
	}
	if cmd.Name() == "revoke" {
		return true // the only subcommand of picket pki that needs the agent
	}
	for c := cmd; c != nil; c = c.Parent() {
		if slices.Contains(offlineCommands, c.Name()) {
			return false
		}
	}
	for flag, value := range map[string]string{"local": "true", "dry-run": "client", "client": "true"} {
		if f := cmd.Flags().Lookup(flag); f != nil && f.Value.String() == value {
			return false
		}
	}
	return true
}
