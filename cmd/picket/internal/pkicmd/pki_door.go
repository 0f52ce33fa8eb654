package pkicmd

import (
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/wellknown"
)

func newPKIDoor(streams genericiooptions.IOStreams) *cobra.Command {
	to, door := Destination{Validity: pki.DefaultValidity, Warnings: streams.ErrOut}, pki.Host{Door: true}
	var seeds []string
	cmd := &cobra.Command{
		Use:                   "door NAME --address=ADDRESS[,ADDRESS] --dir=DIRECTORY [--join=HOST:PORT]",
		DisableFlagsInUseLine: true,
		Short:                 "Make a host a door, also if no door is left",
		Long: templates.LongDesc(`
			Print a door kit: all certificates and keys of a door, as one line for picket join on that host. The command works offline.

			Use it to make a host a door, to rebuild a door on a new disk, or to replace a door's expired certificate. The host keeps its
			pods. Anyone who has the kit controls the fleet, and it does not expire like a token, so do not store it.`),
		Example: templates.Examples(`
			# Make host-02 a door
			picket pki door host-02 --address=10.0.0.2 --dir=picket-fleet | ssh host-02 picket join -`),
		Args: cli.ExactlyOneName, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(_ *cobra.Command, args []string) error {
			door.Node, to.Out = args[0], filepath.Join("hosts", args[0])
			if len(door.Addresses) == 0 {
				return errors.New("--address is required: pass the address at which users reach " + door.Node)
			}
			for _, seed := range seeds {
				if _, _, err := net.SplitHostPort(seed); err != nil {
					return fmt.Errorf("--join: %q is not HOST:PORT, such as 10.0.0.2:9745", seed)
				}
			}
			if err := CheckHost(door); err != nil {
				return err
			}
			return printDoorKit(streams.Out, to, door, seeds, pki.AwaitIssueTime(to.Dir, door.Node))
		},
	}
	requireDirectory(cmd, &to.Dir, "dir", "Directory of the fleet's CA.")
	cmd.Flags().StringSliceVar(&door.Addresses, "address", nil, "IP addresses and DNS names at which users reach the door, in addition to its name.")
	cmd.Flags().StringSliceVar(&seeds, "join", nil, "For a host that is in no fleet: gossip addresses of other hosts. The default is the doors that were issued from --dir.")
	return cmd
}

func printDoorKit(out io.Writer, to Destination, door pki.Host, seeds []string, now time.Time) error {
	a, err := to.ReadAuthority()
	if err != nil {
		return err
	}
	if r, err := pki.ReadRenewer(to.Dir); err == nil && now.After(r.Expiry()) {
		return fmt.Errorf("the renewal CA expired on %s. First run: picket pki renewer --dir=%s", formatDate(r.Expiry()), to.Dir)
	}
	kit, err := join.IssueDoor(to.Dir, a, door, now)
	if err != nil {
		return AuthorityError("issue the door's files", err)
	}
	leaf, err := pki.Pair{Cert: kit.Cert}.Leaf()
	if err == nil {
		err = to.RecordCertificate(a, leaf, HostArguments(door)...)
	}
	if err != nil {
		return err
	}
	kit.Seeds = seeds
	if len(seeds) == 0 {
		servers, _ := recordedDoors(to.Dir, now) // without seeds, the other hosts find a door that they know
		for _, server := range servers {
			host, _, _ := net.SplitHostPort(server)
			kit.Seeds = append(kit.Seeds, net.JoinHostPort(host, strconv.Itoa(wellknown.GossipPort)))
		}
	}
	_, err = fmt.Fprintln(out, kit.Kit())
	return err
}
