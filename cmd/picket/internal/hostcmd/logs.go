package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/logs"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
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
	cmd.Run = func(cmd *cobra.Command, args []string) { cmdutil.CheckErr(c.run(cmd, args)) }
}

func (c logsCommand) run(cmd *cobra.Command, args []string) error {
	t, isOnHost, err := c.parseSource(cmd, args)
	if err != nil {
		return err
	}
	if isOnHost {
		c.Object = &corev1.Pod{} // keeps Complete from choosing a pod
	}
	if err := c.Complete(c.factory, cmd, args); err != nil {
		return err
	}
	if err := c.Validate(); err != nil {
		return err
	}

	if isOnHost && c.Previous && t.kind == cli.TypeDaemonSet {
		if t.host, err = c.hostOfExits(cmd.Context(), t); err != nil {
			return err
		}
		if err := c.printExitLogs(cmd.Context(), t); !errors.Is(err, cli.ErrOldRelease) {
			return err
		}
	}
	if isOnHost {
		if c.Object, err = c.findPod(cmd, t); err != nil {
			return err
		}
	}

	if c.Prefix {
		c.Prefix = false
		c.LogsForObject = withHostPrefixes(cmd.Context(), c.factory, c.LogsForObject)
		c.AllPodLogsForObject = withHostPrefixes(cmd.Context(), c.factory, c.AllPodLogsForObject)
	}
	return c.RunLogsContext(cmd.Context())
}

// parseSource is finder.parse for the arguments of logs.
func (c logsCommand) parseSource(cmd *cobra.Command, args []string) (t target, ok bool, err error) {
	switch {
	case c.AllPods && cmd.Flags().Changed("host"):
		return t, false, cmdutil.UsageErrorf(cmd, "use only one of --all-pods and --host")
	case c.AllPods:
		return t, false, nil
	case len(args) == 0:
		return c.parse(cmd, "")
	}
	return c.parse(cmd, args[0])
}

// hostOfExits returns the host of the target. If it has none, it chooses one on which the daemon has ended if possible, and says so.
func (c logsCommand) hostOfExits(ctx context.Context, t target) (string, error) {
	if t.host != "" {
		return t.host, nil
	}
	why, err := cli.FetchWhy(ctx, c.factory, t.NamespacedName)
	if err != nil {
		return "", err
	}

	ended := firstHost(why,
		func(h whyinfo.Host) bool { return h.Reason == reasons.CrashLoopBackOff && h.State != reasons.Silent },
		func(h whyinfo.Host) bool { return h.State == reasons.Stopped },
	)
	host := cmp.Or(ended, bestHost(why))
	if host == "" {
		return "", fmt.Errorf("no host has a pod of DaemonSet %s. To read the logs that a host has kept, add --host", t.Name)
	}
	fmt.Fprintf(c.notices, "Using the logs on %s. To choose another host, add --host.\n", host)
	return host, nil
}

// printExitLogs prints the logs of the daemon's ended containers.
func (c logsCommand) printExitLogs(ctx context.Context, t target) error {
	options, err := c.ToLogOptions()
	if err != nil {
		return err
	}
	client, err := c.factory.RESTClient()
	if err != nil {
		return err
	}
	log, err := cli.OpenExitLogs(ctx, client, t.NamespacedName, t.host, options)
	if err != nil {
		return err
	}
	defer log.Close()

	if c.Prefix { // the headings name the containers
		log = withPrefix(log, "["+path.Join(t.host, t.Name, options.Container)+"] ")
	}
	if _, err := io.Copy(c.Out, log); err != nil {
		return fmt.Errorf("the log from %s was interrupted: %w", t.host, err)
	}
	return nil
}
