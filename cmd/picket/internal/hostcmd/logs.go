package hostcmd

import (
	"errors"
	"slices"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/logs"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
)

// logsCommand is one run of picket logs.
type logsCommand struct {
	finder
	*logs.LogsOptions
}

// ExtendLogs gives logs the flag --host, the kept logs of a daemon, and prefixes that name the host. It replaces the command's Run.
func ExtendLogs(root *cobra.Command, factory cmdutil.Factory, conn *cli.Connection, streams genericiooptions.IOStreams) {
	c := logsCommand{finder{factory: factory, conn: conn, notices: streams.ErrOut}, logs.NewLogsOptions(streams)}
	cmd := cli.MustFind(root, "logs")
	cmd.ResetFlags() // kubectl's own flags are bound to options that this package cannot read
	c.AddFlags(cmd)
	cli.AddHostFlag(cmd, factory, hostUsage)
	cmd.Flags().Lookup("prefix").Usage = "Prefix each log line with its source: [HOST/DAEMON/CONTAINER]."

	cmd.Long += "\n\n" + templates.LongDesc(`
		On a host, ds/NAME means that host's pod. With --previous, it prints the end of the log of each container of that DaemonSet that has
		ended on the host in the last two weeks, also before an update or a reboot. --tail then applies to each log.`)
	cmd.Example += "\n\n" + templates.Examples(`
		# Follow the log of the DaemonSet web on host-07
		picket logs -f ds/web --host host-07

		# Show the last 20 lines before each of its exits
		picket logs ds/web --host host-07 --previous --tail=20`)
	cmd.Run = func(cmd *cobra.Command, args []string) { cmdutil.CheckErr(c.run(cmd, slices.Clone(args))) }
}

func (c logsCommand) run(cmd *cobra.Command, args []string) error {
	if c.AllPods && cmd.Flags().Changed("host") {
		return cmdutil.UsageErrorf(cmd, "use only one of --all-pods and --host")
	}
	if !c.AllPods {
		isDone, err := c.choosePod(cmd, args)
		if isDone || err != nil {
			return err
		}
	}

	if err := c.Complete(c.factory, cmd, args); err != nil {
		return err
	}
	if err := c.Validate(); err != nil {
		return err
	}
	if c.Prefix {
		c.Prefix = false
		c.LogsForObject = withHostPrefixes(cmd.Context(), c.factory, c.LogsForObject)
		c.AllPodLogsForObject = withHostPrefixes(cmd.Context(), c.factory, c.AllPodLogsForObject)
	}
	return c.RunLogsContext(cmd.Context())
}

// choosePod replaces ds/NAME in the arguments with a pod. With --previous, it prints the daemon's kept logs instead, and is done.
func (c logsCommand) choosePod(cmd *cobra.Command, args []string) (isDone bool, err error) {
	first := ""
	if len(args) > 0 {
		first = args[0]
	}
	t, ok, err := c.parse(cmd, first)
	if !ok {
		return false, err
	}

	var pod *corev1.Pod
	if t.host == "" {
		if pod, err = c.findPod(cmd.Context(), t); err != nil {
			return false, err
		}
		t.host = pod.Spec.NodeName
	}
	if c.Previous && t.kind == cli.TypeDaemonSet {
		if err := c.printExitLogs(cmd, t, args[1:]); !errors.Is(err, cli.ErrOldRelease) {
			return true, err
		}
	}

	if pod == nil {
		if pod, err = c.findPod(cmd.Context(), t); err != nil {
			return false, err
		}
	}
	args[0] = "pod/" + pod.Name
	return false, nil
}

// printExitLogs prints the logs of the daemon's ended containers. container has the second argument, if there is one.
func (c logsCommand) printExitLogs(cmd *cobra.Command, t target, container []string) error {
	options, err := c.ToLogOptions()
	if err != nil {
		return err
	}
	if len(container) > 0 {
		options.Container = container[0]
	}

	client, err := c.factory.RESTClient()
	if err != nil {
		return err
	}
	return cli.CopyExitLogs(cmd.Context(), client, t.NamespacedName, t.host, options, c.Out)
}
