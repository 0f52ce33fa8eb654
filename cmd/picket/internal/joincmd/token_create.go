package joincmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/cmd/picket/internal/pkicmd"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
)

const (
	defaultTokenTTL     = 24 * time.Hour
	maxTokenDescription = 200
)

// tokenOptions holds the flags of `picket token create`.
type tokenOptions struct {
	ttl                  time.Duration
	host, door           string
	dir                  string   // of the authority; only for a door
	addresses            []string // of the new door, for its certificate
	via                  []string // replaces the addresses of the existing doors
	ephemeral, reinstall bool
	description          string
}

func newTokenCreate(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	var o tokenOptions
	cmd := &cobra.Command{
		Use:                   "create [--ttl=TIME] [--ephemeral] [--reinstall | --host=NAME | --door=NAME --dir=DIRECTORY]",
		DisableFlagsInUseLine: true,
		Short:                 "Create a join token",
		Long: templates.LongDesc(`
			Create a token that hosts use to join the fleet, and print it. The token cannot be shown again.

			By default, any number of plain hosts can join with the token, under names that are not in use. Keep the token secret:
			anyone who has it can add a host, and that host receives the gossip keys and the Secrets of the DaemonSets that run on it.

			A token for a single host (--host or --door) works once, and also accepts the name of a host that is down or was deleted. A
			token for a door requires ca.key in --dir. The new door also receives renew.key from that directory, so that it can admit
			hosts and renew certificates.`),
		Example: templates.Examples(`
			# Create a token for any number of plain hosts, valid for one day
			picket token create

			# Create a token for autoscaled hosts, valid for 90 days
			picket token create --ephemeral --ttl=2160h --description="pool a"

			# Create a token for a host that was reinstalled
			picket token create --host=host-07

			# Create a token for a door that users reach at 10.0.0.2
			picket token create --door=host-02 --address=10.0.0.2 --dir=picket-fleet`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: cli.WithRESTClient(f, func(ctx context.Context, client *rest.RESTClient, _ []string) error {
			t, err := createToken(ctx, client, o, streams.ErrOut)
			if err != nil {
				return err
			}
			item := tokenItem{Host: t.Host, Door: o.door != "", Ephemeral: o.ephemeral, Reinstall: o.reinstall}
			fmt.Fprintf(streams.ErrOut, "Token %s admits %s until %s. Use it with: picket join TOKEN\n", t.ID(), item.admits(), t.Expires.Format(time.RFC3339))
			_, err = fmt.Fprintln(streams.Out, t)
			return err
		}),
	}
	o.addFlags(cmd)
	return cmd
}

func (o *tokenOptions) addFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.DurationVar(&o.ttl, "ttl", defaultTokenTTL, "How long hosts can join with the token, such as 720h. Hosts that have joined stay in the fleet after it expires.")
	flags.StringVar(&o.host, "host", "", "Allow only the host with this name to join, as a plain host.")
	flags.StringVar(&o.door, "door", "", "Allow only the host with this name to join, as a door. Requires --dir.")
	flags.StringVar(&o.dir, "dir", "", "With --door: the directory of the fleet's CA, which contains ca.key.")
	flags.StringSliceVar(&o.addresses, "address", nil, "With --door: IP addresses and DNS names at which users reach the new door, in addition to its name.")
	flags.StringSliceVar(&o.via, "via", nil, "Addresses (HOST:PORT) at which joining hosts reach the doors, such as a DNS name or a load balancer. The default is the doors' own addresses.")
	flags.BoolVar(&o.ephemeral, "ephemeral", false, "If true, hosts that join with the token are removed from the fleet when they shut down.")
	flags.BoolVar(&o.reinstall, "reinstall", false, "If true, a host can reuse the name of a plain host that has left, or has been unreachable for a minute.")
	flags.StringVar(&o.description, "description", "", "A description for picket token list to show.")
}

func (o tokenOptions) validate() error {
	switch {
	case o.ttl < time.Second:
		return fmt.Errorf("--ttl: %s is too short, and every token must expire: use a duration such as 24h or 8760h", o.ttl)
	case o.door != "" && (o.host != "" || o.ephemeral):
		return errors.New("--door cannot be combined with --host or --ephemeral, which are for plain hosts")
	case o.reinstall && o.door+o.host != "":
		return errors.New("--reinstall cannot be combined with --host or --door, which already allow reinstalling")
	case o.door != "" && o.dir == "":
		return fmt.Errorf("--door requires --dir, the directory with the fleet's %s", pki.FileCAKey)
	case o.door == "" && (o.dir != "" || len(o.addresses) > 0):
		return errors.New("--dir and --address are only for --door; --via sets the addresses of the existing doors")
	case len(o.description) > maxTokenDescription || strings.ContainsFunc(o.description, unicode.IsControl):
		return fmt.Errorf("--description must be one line of at most %d bytes", maxTokenDescription)
	case o.door != "":
		return cmp.Or(join.CheckName(o.door), pkicmd.CheckHost(pki.Host{Node: o.door, Addresses: append([]string{o.door}, o.addresses...)}))
	case o.host != "":
		return join.CheckName(o.host)
	}
	return nil
}

// createToken stores a new token in the fleet, and removes the expired ones.
func createToken(ctx context.Context, client *rest.RESTClient, o tokenOptions, warnings io.Writer) (join.Token, error) {
	if err := o.validate(); err != nil {
		return join.Token{}, err
	}
	info, err := cli.GetJoinInfo(ctx, client)
	if err != nil {
		return join.Token{}, err
	}
	if o.door != "" {
		info.PlainProblem = ""
	}
	if problem := cmp.Or(info.Problem, info.PlainProblem); problem != "" {
		return join.Token{}, errors.New("cannot create a token: " + problem)
	}
	if len(o.via) > 0 {
		info.Doors = o.via
	}
	t, err := join.NewToken(info, cmp.Or(o.host, o.door), info.Time.Add(o.ttl))
	if err != nil {
		return join.Token{}, fmt.Errorf("cannot create a token: %w; pass the addresses of the doors with --via", err)
	}
	g := join.NewGrant(t, info.Time)
	g.Ephemeral, g.Reinstall, g.Description = o.ephemeral, o.reinstall, o.description
	if o.door != "" {
		err = o.certifyDoor(t, &g, warnings)
	}
	if err == nil {
		removeExpiredTokens(ctx, client, info.Time, warnings)
		err = storeGrant(ctx, client, g)
	}
	if err != nil {
		return join.Token{}, err
	}
	return t, nil
}

func storeGrant(ctx context.Context, client *rest.RESTClient, g join.Grant) error {
	secret, err := g.Secret()
	if err != nil {
		return err
	}
	body, err := json.Marshal(secret)
	if err != nil {
		return err
	}
	return client.Post().AbsPath(pathTokenSecrets).SetHeader("Content-Type", "application/json").Body(body).Do(ctx).Error()
}

func removeExpiredTokens(ctx context.Context, client *rest.RESTClient, now time.Time, warnings io.Writer) {
	items, _, err := listTokens(ctx, client, now)
	for _, t := range items {
		if t.Expired && err == nil {
			err = deleteToken(ctx, client, t.ID)
		}
	}
	if err != nil {
		fmt.Fprintln(warnings, "Warning: cannot remove the expired tokens:", err)
	}
}

// certifyDoor issues the certificate of a door with ca.key, and seals its keys into the Grant.
func (o tokenOptions) certifyDoor(t join.Token, g *join.Grant, warnings io.Writer) error {
	a, err := pki.ReadAuthority(o.dir)
	if err != nil {
		return pkicmd.AuthorityError("create a door's token", err)
	}
	if !slices.Contains(t.Authorities, a.Pin()) {
		return fmt.Errorf("--dir: fleet %q does not trust the CA in %s (fleet %q): pass the CA directory of this fleet", t.Fleet, o.dir, a.Name())
	}
	renewKey, err := readRenewKey(o.dir)
	if errors.Is(err, fs.ErrNotExist) {
		fmt.Fprintf(warnings, "Warning: %s has no %s, so %s will not admit hosts or renew certificates: see picket pki renewer --help\n", o.dir, pki.FileRenewKey, o.door)
	} else if err != nil {
		return err
	}
	// The door's clock counts, because the certificate must be newer than those that doors have issued for this name.
	pair, err := a.IssueHost(pki.Host{Node: o.door, Addresses: o.addresses, Door: true}, g.Created)
	if err != nil {
		return err
	}
	leaf, err := pair.Leaf()
	if err != nil {
		return err
	}
	command := []string{"picket", "token", "create", "--door=" + o.door, "--dir=" + o.dir}
	if len(o.addresses) > 0 {
		command = append(command, "--address="+strings.Join(o.addresses, ","))
	}
	if err := a.Record(o.dir, leaf, cli.ShellJoin(command)); err != nil {
		fmt.Fprintf(warnings, "Warning: cannot record this certificate, so picket pki rotate-ca will not list it: %v\n", err)
	}
	g.SealDoor(t, pair, renewKey)
	return nil
}

func readRenewKey(dir string) ([]byte, error) {
	r, err := pki.ReadRenewer(dir)
	if err != nil {
		return nil, err
	}
	return r.KeyPEM()
}
