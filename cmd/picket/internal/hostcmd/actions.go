package hostcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/rollout"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/stopped"
)

// actionTexts are the help and the question of each action.
var actionTexts = map[stopped.Action]struct{ short, long, question string }{
	stopped.ActionStop: {
		short: "Stop a daemon on a host, until you start it",
		long: `
			Stop a daemon on this host, on another host, or on all of its hosts. The command waits until the daemon has exited, except with --all.

			The daemon stays stopped through updates and reboots, until you run picket start. picket status shows who has stopped it. To an
			update, the host is one that the DaemonSet does not select. A host that joins later runs the daemon, also after --all.

			On a host, the command needs no door.`,
		question: "Stop %s on all of its hosts at once?",
	},
	stopped.ActionStart: {
		short: "Start a daemon that was stopped",
		long: `
			Start a daemon that picket stop has stopped. The host gets the revision that a new host would get. The command waits until the
			containers run, except with --all.

			To deploy a new daemon, use picket apply.`,
		question: "Start %s at once on all hosts on which it is stopped?",
	},
	stopped.ActionRestart: {
		short: "Restart a daemon on a host",
		long: `
			Replace the pod of a daemon on this host or on another host, and wait until the new containers run. That creates no revision. A
			stopped daemon is started.

			With --all, the command is picket rollout restart: a rolling update, with a canary if the DaemonSet is protected.`,
		question: "Restart %s on all of its hosts, as a rolling update?",
	},
}

// actionCommand is picket stop, start or restart.
type actionCommand struct {
	finder
	streams  genericiooptions.IOStreams
	action   stopped.Action
	all, yes bool
}

// NewActionCommand returns the command for an action.
func NewActionCommand(action stopped.Action, factory cmdutil.Factory, conn *cli.Connection, streams genericiooptions.IOStreams) *cobra.Command {
	c := &actionCommand{finder: finder{factory: factory, conn: conn, notices: streams.ErrOut}, streams: streams, action: action}
	texts, title := actionTexts[action], strings.ToUpper(string(action[:1]))+string(action[1:])
	cmd := &cobra.Command{
		Use:                   string(action) + " ds/NAME [--host HOST | --all]",
		DisableFlagsInUseLine: true,
		Short:                 texts.short,
		Long:                  templates.LongDesc(texts.long),
		Example: templates.Examples(fmt.Sprintf(`
			# %[1]s the DaemonSet web on this host
			picket %[2]s ds/web

			# %[1]s it on host-07
			picket %[2]s ds/web --host host-07`, title, action)),
		ValidArgsFunction: cli.CompleteWorkload(factory),
		RunE:              c.run,
	}
	cli.AddHostFlag(cmd, factory, "The host of the daemon. On a host, the default is that host.")
	cmd.Flags().BoolVar(&c.all, "all", false, "If true, act on all hosts of the DaemonSet, after a confirmation.")
	cmd.Flags().BoolVarP(&c.yes, "yes", "y", false, "If true, do not ask for confirmation.")
	return cmd
}

func (c *actionCommand) run(cmd *cobra.Command, args []string) error {
	name, err := cli.ParseDaemonSetName(c.factory, cmd, args)
	if err != nil {
		return err
	}
	host, err := cli.HostFlag(cmd)
	switch {
	case err != nil:
		return err
	case c.all && host != "":
		return cmdutil.UsageErrorf(cmd, "use only one of --host and --all")
	case c.all:
		return c.runEverywhere(cmd.Context(), name)
	case host == "":
		host, err = c.thisHost(cmd.Context())
	}

	switch {
	case err != nil:
		return err
	case host == "":
		return cmdutil.UsageErrorf(cmd, "this command is not connected to a host's socket, so add --host HOST or --all")
	}
	return c.runOnHost(cmd.Context(), target{NamespacedName: name, kind: cli.TypeDaemonSet, host: host})
}

func (c *actionCommand) runOnHost(ctx context.Context, t target) error {
	client, err := c.factory.RESTClient()
	if err != nil {
		return err
	}
	status, err := cli.ActOnDaemon(ctx, client, t.NamespacedName, t.host, c.action)
	if err != nil {
		return err
	}

	w := waiter{client: client, target: t, notices: c.streams.ErrOut}
	if c.action == stopped.ActionStop {
		err = w.awaitExit(ctx)
	} else {
		err = w.awaitStart(ctx, c.action == stopped.ActionRestart)
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(cli.Escaping(c.streams.Out), status.Message)
	return err
}

func (c *actionCommand) runEverywhere(ctx context.Context, name types.NamespacedName) error {
	client, err := c.factory.KubernetesClientSet()
	if err != nil {
		return err
	}
	if _, err := client.AppsV1().DaemonSets(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{}); err != nil {
		return err
	}
	if err := cli.Confirm(c.streams, c.yes, fmt.Sprintf(actionTexts[c.action].question, "DaemonSet "+name.String())); err != nil {
		return err
	}

	if c.action == stopped.ActionRestart {
		restart := rollout.NewCmdRolloutRestart(c.factory, c.streams)
		restart.Run(restart, []string{"daemonsets.apps/" + name.Name})
		return nil
	}
	status, err := cli.ActOnDaemon(ctx, client.CoreV1().RESTClient(), name, "", c.action)
	if err != nil {
		return err
	}
	fmt.Fprintln(cli.Escaping(c.streams.Out), status.Message)
	return c.errFailedHosts(name, status.Details)
}

// errFailedHosts returns an error if the action has failed on some hosts.
func (c *actionCommand) errFailedHosts(name types.NamespacedName, details *metav1.StatusDetails) error {
	if details == nil || len(details.Causes) == 0 {
		return nil
	}
	var hosts []string
	for _, cause := range details.Causes {
		hosts = append(hosts, cause.Field)
	}
	return cli.IncompleteError("error: the daemon was not %s on %s: %s\nTo repeat the action, run: picket %s ds/%s%s --all",
		c.action.Past(), daemonset.Named(hosts), cli.EscapeControls(details.Causes[0].Message), c.action, name.Name, report.NamespaceFlag(name.Namespace))
}
