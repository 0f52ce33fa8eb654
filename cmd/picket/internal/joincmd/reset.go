package joincmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/cmd/picket/internal/pkicmd"
	"github.com/picketd/picket/internal/join"
)

// resetTimeout leaves time for the pods' grace periods and for the removal of images.
const resetTimeout = 3 * time.Minute

// NewResetCommand returns `picket reset`.
func NewResetCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:                   "reset [--yes]",
		DisableFlagsInUseLine: true,
		Short:                 "Return this host to its state after the installation",
		Long: templates.LongDesc(`
			Return this host to its state after the installation, so that you can run picket init or picket join again. Use it for a
			cloned disk, to rename a host, or after picket init with a wrong name.

			The command stops all pods, without their preStop hooks. It deletes their images and logs, picketd's data with all objects and
			snapshots, and the host's certificates and keys. It keeps picketd.yaml, the manifests directory, the CA directory,
			named volumes, and your image archives and seccomp profiles.

			The other hosts are not notified, because this host may be a copy of one of them.`),
		Example: templates.Examples(`
			# Make a host with a cloned disk a new member
			hostnamectl set-hostname host-08
			picket reset
			picket join TOKEN`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: cli.WithRESTClient(f, func(ctx context.Context, client *rest.RESTClient, _ []string) error {
			return resetHost(ctx, client, streams, yes)
		}),
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "If true, do not ask for confirmation.")
	return cmd
}

func resetHost(ctx context.Context, client *rest.RESTClient, streams genericiooptions.IOStreams, yes bool) error {
	before, err := cli.FetchMembership(ctx, client)
	if err != nil {
		return err
	}
	fmt.Fprintf(streams.ErrOut, "This stops all pods on %s, and deletes its images, logs, objects, snapshots and certificates.\n", before.Host)
	if before.Door {
		fmt.Fprintf(streams.ErrOut, "%s is a door. Unless the fleet %s has another door, it loses the Secrets and ConfigMaps that no other host uses.\n", before.Host, before.Fleet)
	}
	if err := cli.Confirm(streams, yes, "Reset "+before.Host+"?"); err != nil {
		return err
	}
	time.Sleep(min(time.Until(before.StateCreated.Add(time.Second)), time.Second)) // so that the next state has another time
	if err := cli.Reset(ctx, client); err != nil {
		return err
	}
	var after join.Membership
	if wait.PollUntilContextTimeout(ctx, readyPoll, resetTimeout, false, func(ctx context.Context) (bool, error) {
		after, err = cli.FetchMembership(ctx, client)
		return err == nil && after.Fleet == "" && !after.StateCreated.Equal(before.StateCreated), nil
	}) != nil {
		return errors.Join(errors.New("the reset has not finished: see journalctl -u picketd, and run the command again"), err)
	}
	fmt.Fprintf(streams.Out, "%s is reset. To create or join another fleet, run picket init or picket join.\n", after.Host)
	if before.Fleet != "" {
		fmt.Fprint(streams.Out, adviceAfterReset(before, after.Host))
	}
	return nil
}

// adviceAfterReset returns the ways back into the former fleet. Deleting the Node would lose its labels and block its name.
func adviceAfterReset(before join.Membership, name string) string {
	where, command := "on a door", "picket token create --host="+name
	if before.Door {
		where, command = "where the CA directory is", "picket token create --door="+name+" --dir="+pkicmd.DefaultDir
	}
	if name != before.Host {
		return fmt.Sprintf("To join the fleet %s under the new name, run %s:\n    %s | ssh %s picket join -\n"+
			"Unless this host was a copy of %s, also run there, after you have noted its labels:\n    picket delete node %[5]s\n",
			before.Fleet, where, command, name, before.Host)
	}
	if !before.Door { // its name is refused until the other hosts have noticed the reset
		command = "picket wait node/" + name + " --for=condition=Ready=Unknown --timeout=2m && " + command
	}
	return fmt.Sprintf("To return to the fleet %s with the same labels, run %s:\n    %s | ssh %s picket join -\n"+
		"If this host is a copy of %[4]s, give it another hostname instead.\n"+
		"Only if %[4]s will not return, delete it and its labels on a door:\n    picket delete node %[4]s\n", before.Fleet, where, command, name)
}
