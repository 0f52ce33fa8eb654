package joincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/cmd/picket/internal/pkicmd"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
)

// initCommand is `picket init` with its flags.
type initCommand struct {
	agent                 localAgent
	cluster, dir, address string
	recover               bool
}

// initResult is the result of `picket init`, and the schema of its -o json and yaml.
type initResult struct {
	metav1.TypeMeta `json:",inline"`
	Host            string      `json:"host"`
	Fleet           string      `json:"fleet"`
	Directory       string      `json:"directory"`
	Kubeconfig      string      `json:"kubeconfig"`
	Token           string      `json:"token"`
	Expires         metav1.Time `json:"expires"` // of the token

	network   join.Network
	recovered bool
}

// NewInitCommand returns `picket init`.
func NewInitCommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	c, output := initCommand{agent: localAgent{progress: streams.ErrOut}}, genericclioptions.NewPrintFlags("")
	cmd := &cobra.Command{
		Use:                   "init [--cluster=NAME | --recover] [--dir=DIRECTORY] [--address=IP]",
		DisableFlagsInUseLine: true,
		Short:                 "Create a fleet with this host as its first door",
		Long: templates.LongDesc(`
			Create a fleet with this host as its first door, and print the command that other hosts run to join. A door is a host that
			accepts writes and holds all Secrets.

			The command writes the fleet's certificate authority (CA) and an admin kubeconfig to --dir. No host needs that directory, so
			move it to your own machine. The fleet renews the certificates of its hosts automatically.

			Objects that you have already applied to this host become part of the fleet. picketd restarts itself; containers keep
			running. If the host is already in a fleet, the command fails and changes nothing.

			If the CA directory of a fleet is lost, run the command with --recover on a door or, if no door is left, on any host. It
			creates a new CA and makes the host a door. Every other host must then run the printed command. Objects and pods stay.`),
		Example: templates.Examples(`
			# Create a fleet called prod
			picket init --cluster=prod

			# On a host with several networks, choose the address at which other hosts reach it
			picket init --cluster=prod --address=10.0.0.1`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cmp.Or(c.checkFlags(), c.agent.connect(f, output)); err != nil {
				return err
			}
			result, err := c.run(cmd.Context())
			if err != nil {
				return err
			}
			return cli.PrintResult(output, result, streams.Out, result.print)
		},
	}
	cmd.Flags().StringVar(&c.cluster, "cluster", "picket", "Name of the fleet.")
	cmd.Flags().StringVar(&c.dir, "dir", "", "New or empty directory for the fleet's CA and the admin kubeconfig (default ~/"+pkicmd.DefaultDir+").")
	cmd.Flags().StringVar(&c.address, "address", "", "IP address at which other hosts reach this host (default: the source address of its default route).")
	cmd.Flags().BoolVar(&c.recover, "recover", false, "If true, replace the lost CA of this host's fleet.")
	cmd.MarkFlagsMutuallyExclusive("cluster", "recover")
	_ = cmd.MarkFlagDirname("dir") // fails only for an unknown flag
	c.agent.addFlags(cmd)
	cli.AddOutput(cmd, output)
	return cmd
}

func (c *initCommand) checkFlags() (err error) {
	if errs := validation.IsDNS1123Label(c.cluster); len(errs) > 0 {
		return fmt.Errorf("--cluster: %q is not a valid fleet name: %s", c.cluster, strings.Join(errs, "; "))
	}
	if now := time.Now(); now.Year() < 2000 {
		return fmt.Errorf("this host's clock shows %s, so the fleet's certificates would expire when it is set: run timedatectl set-ntp true first", now.Format(time.DateOnly))
	}
	if c.dir == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			return fmt.Errorf("--dir is required: %w", err)
		}
		c.dir = filepath.Join(home, pkicmd.DefaultDir)
	}
	c.dir, err = filepath.Abs(c.dir)
	return err
}

func (c *initCommand) run(ctx context.Context) (*initResult, error) {
	m, err := cli.FetchMembership(ctx, c.agent.client)
	if err != nil {
		return nil, err
	}
	switch {
	case c.recover && m.Fleet == "":
		return nil, fmt.Errorf("--recover: %s is in no fleet. Run the command on a host that has survived", m.Host)
	case c.recover:
		c.cluster = m.Fleet
	case m.Fleet != "":
		return nil, fmt.Errorf("%s is already in the fleet %s; nothing was changed. To add hosts, run picket token create on a door. To start again, "+
			"run picket reset", m.Host, m.Fleet)
	}
	m.Network.Address, err = c.chooseAddress(m.Network)
	if err != nil {
		return nil, err
	}
	if err := c.createFleet(ctx, m); err != nil {
		return nil, err
	}
	if others := otherAddresses(m.Network); c.address == "" && len(others) > 0 {
		fmt.Fprintf(c.agent.progress, "Warning: this host has several addresses. The fleet uses %s, and not %s. If other hosts cannot reach %[1]s, "+
			"choose the address before they join: %[3]s\n", m.Network.Address, strings.Join(others, ", "), join.ChangeAddressCommand)
	}
	var token join.Token
	if err = c.agent.awaitReady(ctx); err == nil {
		token, err = createToken(ctx, c.agent.client, tokenOptions{ttl: defaultTokenTTL}, c.agent.progress)
	}
	if err != nil {
		return nil, fmt.Errorf("created the fleet and its CA in %s, but cannot create a join token: %w\nCheck picket status, then run picket token create", c.dir, err)
	}
	return &initResult{
		TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "InitResult"},
		Host:     m.Host, Fleet: c.cluster, Directory: c.dir, Kubeconfig: filepath.Join(c.dir, pkicmd.FileAdminKubeconfig),
		Token: token.String(), Expires: metav1.NewTime(token.Expires), network: m.Network, recovered: c.recover,
	}, nil
}

func (c *initCommand) chooseAddress(n join.Network) (string, error) {
	switch {
	case c.address == "" && len(n.Choices) > 0 && net.ParseIP(n.Address).IsLoopback():
		return "", errors.New("this host has no network address at which other hosts could reach it: configure its network first")
	case c.address == "" || c.address == n.Address:
		return n.Address, nil
	case len(n.Choices) == 0:
		return "", fmt.Errorf("--address: picketd.yaml sets this host's address (%s): change it there, or omit the flag", n.Address)
	case !slices.Contains(n.Choices, c.address):
		return "", fmt.Errorf("--address: this host has the addresses %s, but not %s. Behind NAT, set api.advertise and cluster.advertise in picketd.yaml instead",
			strings.Join(n.Choices, ", "), pkicmd.QuoteTruncated(c.address))
	}
	return c.address, nil
}

// otherAddresses returns the addresses that the user may have meant instead of n.Address. A public IPv6 address beside an IPv4 address is
// usually on the same network.
func otherAddresses(n join.Network) []string {
	usesIPv4 := net.ParseIP(n.Address).To4() != nil
	return slices.DeleteFunc(slices.Clone(n.Likely), func(address string) bool {
		ip := net.ParseIP(address)
		isPublicIPv6 := ip.To4() == nil && !ip.IsPrivate()
		return address == n.Address || (usesIPv4 && isPublicIPv6)
	})
}

// createFleet writes the authority and gives picketd its files. It removes the authority only if picketd has certainly not used it.
func (c *initCommand) createFleet(ctx context.Context, m join.Membership) error {
	entries, err := os.ReadDir(c.dir)
	created := errors.Is(err, fs.ErrNotExist)
	switch {
	case len(entries) > 0:
		return fmt.Errorf("--dir: %s is not empty; nothing was changed. Choose another directory, or remove it if no fleet uses its %s", c.dir, pki.FileCAKey)
	case err != nil && !created:
		return fmt.Errorf("--dir: %w", err)
	}
	if _, _, err = pkicmd.InitAuthority(c.dir, c.cluster, false, time.Now()); err != nil { // the directory may belong to a concurrent command
		return fmt.Errorf("cannot create the CA in %s: %w", c.dir, err)
	}
	founder, err := c.issueFiles(m, time.Now())
	if err == nil {
		if _, err = cli.EnterFleet(ctx, c.agent.client, join.MembershipRequest{Founder: founder, Recover: c.recover}); err == nil {
			return nil
		}
		if !cli.IsRefusal(err) || !c.isStandalone(ctx) {
			return fmt.Errorf("%w\nKeep %s, and run the command again to see whether the fleet was created", err, c.dir)
		}
	}
	for _, name := range []string{pki.FileCA, pki.FileCAKey, pki.FileGossipKeys, pki.FileRenewKey, pki.FileIssued, pkicmd.FileAdminKubeconfig} {
		_ = os.Remove(filepath.Join(c.dir, name)) // the next run reports what is left
	}
	if created {
		_ = os.Remove(c.dir)
	}
	return fmt.Errorf("%w\nThis host is unchanged", err)
}

// isStandalone reports whether picketd confirms that it is in no fleet. An error in its answer to another request does not prove that.
func (c *initCommand) isStandalone(ctx context.Context) bool {
	m, err := cli.FetchMembership(ctx, c.agent.client)
	return err == nil && m.Fleet == ""
}

// issueFiles adds a renewing authority and the admin's kubeconfig to the authority's directory, and returns the files of the first host.
func (c *initCommand) issueFiles(m join.Membership, now time.Time) (*join.Founder, error) {
	if _, _, err := pki.MakeAdmittingRenewer(c.dir, pki.RenewerValidity, false, now); err != nil {
		return nil, err
	}
	to := pkicmd.Destination{Dir: c.dir, Out: filepath.Join(c.dir, pkicmd.FileAdminKubeconfig), Validity: pki.DefaultValidity, Warnings: c.agent.progress}
	a, err := to.ReadAuthority()
	if err != nil {
		return nil, err
	}
	n := m.Network
	door := pki.Host{Node: m.Host, Addresses: []string{n.Address}, Door: true}
	founder, err := join.IssueDoor(c.dir, a, door, now)
	if err != nil {
		return nil, err
	}
	leaf, err := pki.Pair{Cert: founder.Cert}.Leaf()
	if err != nil {
		return nil, err
	}
	host := to
	host.Out = filepath.Join("hosts", m.Host)
	if err := host.RecordCertificate(a, leaf, pkicmd.HostArguments(door)...); err != nil {
		return nil, err
	}
	if len(n.Choices) > 0 {
		founder.Seeds = []string{net.JoinHostPort(n.Address, n.GossipPort)}
	}
	admin := pki.User{Name: pki.AdminName, Role: pki.Admin}
	return founder, pkicmd.IssueUser(io.Discard, to, admin, "admin", []string{net.JoinHostPort(n.Address, n.APIPort)}, now)
}

func (r *initResult) print(out io.Writer) error {
	expires := r.Expires.UTC().Format("2006-01-02 15:04 MST")
	if r.recovered {
		fmt.Fprintf(out, `The fleet %s has a new CA, and %s (%s) is its door. All earlier kubeconfigs and tokens are invalid.

Run this command on every other plain host before %s. For a door, pipe picket pki door into picket join --recover -.

  picket join --recover %s
`, r.Fleet, r.Host, r.network.Address, expires, r.Token)
	} else {
		fmt.Fprintf(out, `Created the fleet %s. Its first door is %s (%s), which renews the certificates of all hosts.

To add a host, open ports %s (TCP and UDP) and %s (TCP) between the hosts, and run this command on the new host
before %s:

  picket join %s
`, r.Fleet, r.Host, r.network.Address, r.network.GossipPort, r.network.APIPort, expires, r.Token)
	}
	_, err := fmt.Fprintf(out, `
Copy these to another machine, so that the fleet survives the loss of this disk:
  %s (SECRET): move it now. Its %s adds doors and users, and %s gives admin access
  a backup of your objects, after each change: picket backup FILE
`, r.Directory, pki.FileCAKey, pkicmd.FileAdminKubeconfig)
	return err
}
