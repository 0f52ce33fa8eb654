package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	kubectl "k8s.io/kubectl/pkg/cmd"
	"k8s.io/kubectl/pkg/cmd/describe"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/checkcmd"
	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/cmd/picket/internal/createcmd"
	"github.com/picketd/picket/cmd/picket/internal/datacmd"
	"github.com/picketd/picket/cmd/picket/internal/hostcmd"
	"github.com/picketd/picket/cmd/picket/internal/jobcmd"
	"github.com/picketd/picket/cmd/picket/internal/joincmd"
	"github.com/picketd/picket/cmd/picket/internal/kubectlcmd"
	"github.com/picketd/picket/cmd/picket/internal/pkicmd"
	"github.com/picketd/picket/cmd/picket/internal/plancmd"
	"github.com/picketd/picket/cmd/picket/internal/protectcmd"
	"github.com/picketd/picket/cmd/picket/internal/statuscmd"
	"github.com/picketd/picket/internal/protocol/stopped"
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
	conn := cli.NewConnection(streams, lookupEnv)

	// Without arguments and a plugin handler, kubectl reads no preferences and runs no plugins.
	root := withoutPlugins(func() *cobra.Command {
		return kubectl.NewKubectlCommand(kubectl.KubectlOptions{ConfigFlags: conn.Flags, IOStreams: streams})
	})
	root.Use = "picket"
	root.Version = version
	root.Short = "Run Kubernetes DaemonSets on plain Linux servers"
	root.Long = `picket runs Kubernetes DaemonSets on plain Linux servers, without Kubernetes.

Each server (a host) runs the agent picketd, and the hosts together form a fleet. Most commands work as in kubectl.

On a host, picket connects to the local agent. From another machine, use --kubeconfig or 'picket config add'. Every host can show
the state of the fleet. To make changes, connect to a door: a host that accepts writes and holds all Secrets.

To get started, run 'picket create daemonset' with the arguments of docker run, or 'picket apply -f FILE' with a manifest or
a compose file. Then run 'picket status'.`
	for parent, names := range removedCommands {
		removeSubcommands(cli.MustFind(root, strings.Fields(parent)...), strings.Fields(names))
	}
	addPicketCommands(root, conn, streams)
	setHelpGroups(root)
	conn.AddFlags(root)
	_ = root.PersistentFlags().MarkHidden("kuberc") // fails only for an unknown flag
	renameInHelp(root)
	cli.PrepareConnection(root, conn)
	acceptHostsAsNodes(root)
	suggestDaemonSets(root)
	return root
}

// addPicketCommands adds picket's own commands, and the functions for DaemonSets that kubectl's commands lack.
func addPicketCommands(root *cobra.Command, conn *cli.Connection, streams genericiooptions.IOStreams) {
	f := cmdutil.NewFactory(conn.Flags)
	escaped := streams // kubectl itself escapes only ESC and CR in what pods have written
	escaped.Out = cli.Escaping(streams.Out)
	removeSubcommands(root, []string{"describe", "events"})
	root.AddCommand(describe.NewCmdDescribe("kubectl", f, escaped), kubectlcmd.NewEventsCommand(f, streams))
	root.AddCommand(
		statuscmd.NewStatusCommand(f, streams), statuscmd.NewWhyCommand(f, streams), newDashboardCommand(f, streams), checkcmd.NewCheckCommand(f, streams),
		cli.NewClusterInfoCommand(f, conn, streams), joincmd.NewAdmitCommand(f, streams), joincmd.NewLeaveCommand(f, conn, streams), joincmd.NewFinishUpgradeCommand(f, streams),
		datacmd.NewImageCommand(f, streams), datacmd.NewBackupCommand(f, streams), datacmd.NewRestoreCommand(f, streams), pkicmd.NewPKICommand(f, streams), joincmd.NewTokenCommand(f, streams), newManCommand(root),
	)
	root.AddCommand(cli.NewConfigCommand(conn, streams), datacmd.NewPruneCommand(f, streams), jobcmd.NewEachCommand(f, streams))
	root.AddCommand(joincmd.NewInitCommand(f, streams), joincmd.NewJoinCommand(f, streams), jobcmd.NewRebootCommand(f, conn, streams))
	root.AddCommand(datacmd.NewRecoverCommand(f, streams), joincmd.NewResetCommand(f, streams), protectcmd.NewProtectCommand(f, streams))
	root.AddCommand(plancmd.NewPlanCommand(f, streams))
	create := cli.MustFind(root, "create")
	create.Short = "Create a resource from a manifest, a docker run line or a compose file"
	create.Long += " To start a daemon from a docker run line or a compose file, use 'picket create daemonset'."
	cli.MustFind(root, "rollout", "history").Long += " For dates, users and outcomes, use 'picket history'."
	create.AddCommand(createcmd.NewDaemonSetCommand(f, streams))
	createcmd.ExplainRun(root, streams)
	cli.MustFind(root, "rollout").AddCommand(kubectlcmd.NewPromoteCommand(f, streams), kubectlcmd.NewAcceptCommand(f, streams))
	kubectlcmd.PauseDaemonSets(root, f)
	kubectlcmd.ExtendRolloutHistory(f)
	kubectlcmd.ReplaceUndoWarning(root, f, streams)
	for _, action := range []stopped.Action{stopped.ActionStop, stopped.ActionStart, stopped.ActionRestart} {
		root.AddCommand(hostcmd.NewActionCommand(action, f, conn, streams))
	}
	hostcmd.ExtendLogs(root, f, conn, streams)
	cli.AddNodeLogs(root, f, streams.Out)
	root.AddCommand(statuscmd.NewSupportBundleCommand(f, streams, version), statuscmd.NewHistoryCommand(f, streams))
	kubectlcmd.AddFastList(root, f, streams.Out)
	kubectlcmd.FailEndedWatches(root)
	kubectlcmd.FailIncompleteCopies(root, f, streams)
	hostcmd.AddHostFlags(root, f, conn, streams)
	kubectlcmd.ExtendRolloutStatus(root, f, streams)
	manifests := checkcmd.AddManifestCheck(root, streams)
	checkcmd.RefuseLostText(root)
	kubectlcmd.AddApplyWait(root, f, streams, manifests)
	kubectlcmd.ExtendDiff(root, f, streams, manifests)
	kubectlcmd.AddProjectDelete(root, f, streams)
	kubectlcmd.AddWaitFailures(root, f, streams)
	cli.ExplainVersion(root)
	rewriteCompletionHelp(root)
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
	{"Set up a fleet:", "init join token protect config"},
	{"Deploy DaemonSets:", "check apply create diff edit replace patch set delete prune rollout label annotate image"},
	{"Inspect and troubleshoot:", "status why history dashboard get describe events logs top wait explain cluster-info support-bundle"},
	{"Control a daemon on a host:", "stop start restart"},
	{"Access containers:", "exec cp attach port-forward debug run"},
	{"Manage hosts:", "each cordon uncordon drain taint reboot leave reset admit"},
	{"Maintain the fleet:", "pki backup restore recover finish-upgrade"},
}

// setHelpGroups replaces kubectl's sections, because one of them would list kubectl's plugins.
func setHelpGroups(root *cobra.Command) {
	var sections templates.CommandGroups
	for _, g := range helpGroups {
		section := templates.CommandGroup{Message: g.title}
		for name := range strings.FieldsSeq(g.commands) {
			section.Commands = append(section.Commands, cli.MustFind(root, name))
		}
		sections = append(sections, section)
	}
	templates.ActsAsRootCommand(root, []string{"options"}, sections...)
}
