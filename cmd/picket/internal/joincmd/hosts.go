package joincmd

import (
	"context"
	"errors"
	"io"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/protocol/route"
)

// NewLeaveCommand returns `picket leave`.
func NewLeaveCommand(f cmdutil.Factory, conn *cli.Connection, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:                   "leave",
		DisableFlagsInUseLine: true,
		Short:                 "Remove this host from the fleet",
		Long: templates.LongDesc(`
			Remove this host from the fleet.

			The host stops its pods, each with its grace period, and notifies the other hosts. Then picketd exits, and DaemonSets no
			longer count the host. To rejoin the fleet, start picketd again.

			The command removes the host that it is connected to: the local host, or with --kubeconfig the server in that file. It
			returns when picketd has exited. If you interrupt the command, the host still leaves. To remove a host that is unreachable,
			run picket delete node on a door.

			If a pod is not removed within one minute after the longest grace period, the host leaves anyway. The command then fails and
			lists each remaining pod with the cause.`),
		Example: templates.Examples(`
			# Remove this host from the fleet
			picket leave

			# Remove this host, host-02, permanently, so that the fleet also rejects its certificate
			picket leave
			picket --kubeconfig=other-host.kubeconfig delete node host-02`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: cli.WithRESTClient(f, func(ctx context.Context, client *rest.RESTClient, _ []string) error {
			return leaveFleet(ctx, client, conn.AgentPID(ctx), streams.Out)
		}),
	}
}

// leaveFleet prints the result of a dry run, then removes the host from the fleet and waits for picketd to exit.
func leaveFleet(ctx context.Context, client *rest.RESTClient, pid int, out io.Writer) error {
	if err := cli.Leave(ctx, client, true, out); err != nil {
		return err
	}
	err := cli.Leave(ctx, client, false, out)
	if err != nil && !apierrors.HasStatusCause(err, route.CauseLeft) { // it also leaves if pods remain
		return err
	}
	if waitErr := awaitExit(ctx, client, pid); waitErr != nil {
		return errors.Join(err, waitErr)
	}
	return err
}

// NewAdmitCommand returns `picket admit`.
func NewAdmitCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:                   "admit NAME",
		DisableFlagsInUseLine: true,
		Short:                 "Allow a deleted host to rejoin the fleet",
		Long: templates.LongDesc(`
			Allow a deleted host to rejoin the fleet with its existing certificate.

			After picket delete node, all hosts reject the certificate of the deleted host. This command makes them accept that
			certificate again. You do not need it if the host has a certificate that was issued after the deletion.`),
		Example: templates.Examples(`
			# Allow host-02 to rejoin
			picket admit host-02`),
		Args: exactlyOneNode, ValidArgsFunction: cobra.NoFileCompletions, // deleted hosts are in no list
		RunE: cli.WithRESTClient(f, func(ctx context.Context, client *rest.RESTClient, args []string) error {
			return cli.Admit(ctx, client, args[0], streams.Out)
		}),
	}
}

// NewFinishUpgradeCommand returns `picket finish-upgrade`.
func NewFinishUpgradeCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:                   "finish-upgrade",
		Aliases:               []string{"raise"},
		DisableFlagsInUseLine: true,
		Short:                 "Finish an upgrade now (you cannot downgrade afterwards)",
		Long: templates.LongDesc(`
			Finish an upgrade now, and turn on the features of the new release.

			After you upgrade picketd, the fleet stays compatible with the previous release, so that you can still downgrade. The fleet
			finishes the upgrade automatically one day after the last host was upgraded. This command skips that wait. All hosts must run
			the new release; picket status lists the hosts that do not.

			You cannot undo this command. If you install an older release afterwards, picketd on that host leaves its containers as they
			are and applies no changes until you upgrade it again.`),
		Example: templates.Examples(`
			# Finish the upgrade after all hosts run the new release
			picket finish-upgrade`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: cli.WithRESTClient(f, func(ctx context.Context, client *rest.RESTClient, _ []string) error {
			return cli.RaiseLevel(ctx, client, streams.Out)
		}),
	}
}

func exactlyOneNode(cmd *cobra.Command, args []string) error {
	if len(args) != 1 {
		return cmdutil.UsageErrorf(cmd, "exactly one NAME is required, got %d", len(args))
	}
	if errs := validation.NameIsDNSSubdomain(args[0], false); len(errs) > 0 {
		return cmdutil.UsageErrorf(cmd, "%q is not a valid host name: %s", args[0], errs[0])
	}
	return nil
}
