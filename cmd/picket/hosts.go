package main

import (
	"context"
	"errors"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"
)

// Paths of the host operations that picket adds to the Kubernetes API.
const (
	pathLeave = "/picket.io/v1/leave"
	pathAdmit = "/picket.io/v1/admit"
	pathRaise = "/picket.io/v1/raise"
)

func newLeaveCommand(f cmdutil.Factory, conn *connection, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:                   "leave",
		DisableFlagsInUseLine: true,
		Short:                 "Take this host out of the fleet",
		Long: templates.LongDesc(`
			Take this host out of the fleet.

			Its pods stop, each with its grace period, the other hosts hear that it left, and picketd ends. From then on the host counts for
			no DaemonSet. Start picketd to bring it back.

			The host is the one that the command talks to: this one, or with --kubeconfig the one that the kubeconfig names. The command
			returns when picketd has ended; when it is interrupted, the host leaves all the same. To take out a host that is lost, use picket delete
			node on another one.

			If a pod is not removed within a minute after the longest grace period, the host leaves without it. The command then fails,
			and lists each pod that is left with the cause.`),
		Example: templates.Examples(`
			# Take this host out of the fleet
			picket leave

			# Take it out for good: let no certificate of it back in
			picket leave
			picket --kubeconfig=other-host.kubeconfig delete node host-02`),
		Args: noArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: withRESTClient(f, func(ctx context.Context, client *rest.RESTClient, _ []string) error {
			return leaveFleet(ctx, client, conn.agentPID(ctx), streams.Out)
		}),
	}
}

// leaveFleet prints the result of a dry run, then removes the host from the fleet and waits for picketd to exit.
func leaveFleet(ctx context.Context, client *rest.RESTClient, pid int, out io.Writer) error {
	if err := printStatusMessage(client.Post().AbsPath(pathLeave).Param("dryRun", metav1.DryRunAll).Do(ctx), out); err != nil {
		return err
	}
	err := printStatusMessage(client.Post().AbsPath(pathLeave).Do(ctx), out)
	if err != nil && !strings.Contains(err.Error(), " has left the fleet") { // it also leaves if pods remain
		return err
	}
	if waitErr := awaitExit(ctx, client, pid); waitErr != nil {
		return errors.Join(err, waitErr)
	}
	return err
}

func newAdmitCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:                   "admit NAME",
		DisableFlagsInUseLine: true,
		Short:                 "Take a deleted host back into the fleet",
		Long: templates.LongDesc(`
			Take a deleted host back into the fleet.

			After picket delete node no host talks to that one any more: its certificate is refused everywhere. This command lifts that,
			for the certificate that the host has. It needs no new one, and none needs this command: a host whose certificate was made
			after its deletion is let in as it is.`),
		Example: templates.Examples(`
			# Take host-02 back
			picket admit host-02`),
		Args: exactlyOneNode, ValidArgsFunction: cobra.NoFileCompletions, // deleted hosts are in no list
		RunE: withRESTClient(f, func(ctx context.Context, client *rest.RESTClient, args []string) error {
			return printStatusMessage(client.Post().AbsPath(pathAdmit, args[0]).Do(ctx), streams.Out)
		}),
	}
}

func newFinishUpgradeCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:                   "finish-upgrade",
		Aliases:               []string{"raise"}, // the name in earlier releases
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
		Args: noArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: withRESTClient(f, func(ctx context.Context, client *rest.RESTClient, _ []string) error {
			return printStatusMessage(client.Post().AbsPath(pathRaise).Do(ctx), streams.Out)
		}),
	}
}

func exactlyOneNode(cmd *cobra.Command, args []string) error {
	if len(args) != 1 {
		return cmdutil.UsageErrorf(cmd, "one name of a node is needed, not %d", len(args))
	}
	if errs := validation.NameIsDNSSubdomain(args[0], false); len(errs) > 0 {
		return cmdutil.UsageErrorf(cmd, "%q cannot be the name of a node: %s", args[0], errs[0])
	}
	return nil
}
