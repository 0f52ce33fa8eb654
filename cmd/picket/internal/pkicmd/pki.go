// Package pkicmd has `picket pki`, which manages the certificates and keys of a fleet.
package pkicmd

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

// hostPKI is the default of api.pki, the directory of a host's certificates and keys.
const hostPKI = "/etc/picket/pki"

// NewPKICommand returns the commands that manage the certificates and keys of a fleet. They work on files; rotate-ca, revoke and
// deliver also contact an agent, and so does gossip-key if hosts have joined with a token.
func NewPKICommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pki",
		Short: "Manage the certificates and keys of a fleet",
		Long: templates.LongDesc(`
			Manage the certificates and keys of a fleet.

			Run these commands on the machine that stores the fleet's certificate authority (CA). --dir is the CA directory. The
			commands write the files for hosts and users to --out, and you copy them from there, by hand or with Ansible.

			Most commands work offline. revoke, deliver and rotate-ca connect to the fleet, and so does gossip-key if hosts have joined
			with a token.

			A single host needs none of these commands: without a certificate, it creates its own CA. To create a fleet without copying
			files, use picket init and picket join.`),
		Example: templates.Examples(`
			# Create the CA of a fleet called prod
			picket pki init --dir=picket-fleet --cluster=prod

			# Issue the certificate of host-01, and copy its files to the host
			picket pki host host-01 --address=10.0.0.1,host-01.lan --dir=picket-fleet --out=hosts/host-01
			scp hosts/host-01/* root@10.0.0.1:/etc/picket/pki/

			# Create an admin kubeconfig for the user ana
			picket pki user ana --role=admin --server=10.0.0.1:9746 --dir=picket-fleet --out=ana.kubeconfig`),
		Run: cmdutil.DefaultSubCommandRun(streams.ErrOut),
	}
	cmd.AddCommand(newPKIInit(streams.Out), newPKIHost(streams), newPKIUser(streams), newPKIGossipKey(f, streams.Out), newPKIDeliver(f, streams.Out),
		newPKIRenewer(streams.Out), newPKIRotateCA(f, streams.Out), newPKIRevoke(f, streams), newPKIDoor(streams), newPKIRenew(streams), newPKIUsers(f, streams),
		newPKIOIDC(streams), newPKICredential(streams))
	return cmd
}

func newPKIInit(out io.Writer) *cobra.Command {
	var dir, cluster string
	var existing bool
	cmd := &cobra.Command{
		Use:                   "init --dir=DIRECTORY [--cluster=NAME] [--existing-fleet]",
		DisableFlagsInUseLine: true,
		Short:                 "Create the certificate authority (CA) of a fleet",
		Long: templates.LongDesc(`
			Create the certificate authority (CA) of a fleet and its first gossip key.

			The command writes ca.crt, ca.key and gossip.keys to --dir. It never replaces an existing CA.

			Anyone who has ca.key can impersonate any host or user. Keep the directory on one machine that is not a host, and keep a
			backup in a safe place. Without ca.key, you cannot issue certificates for new hosts and users.`),
		Example: templates.Examples(`
			# Create the CA of a fleet called prod
			picket pki init --dir=picket-fleet --cluster=prod`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(*cobra.Command, []string) error {
			if errs := validation.IsDNS1123Label(cluster); len(errs) > 0 {
				return fmt.Errorf("--cluster: %q is not a valid fleet name: %s", cluster, strings.Join(errs, "; "))
			}
			return pkiInit(out, dir, cluster, existing, time.Now())
		},
	}
	requireDirectory(cmd, &dir, "dir", "Directory to create the CA in. It is created if it does not exist.")
	cmd.Flags().StringVar(&cluster, "cluster", "picket", "Name of the fleet. Its hosts read it from their certificates.")
	cmd.Flags().BoolVar(&existing, "existing-fleet", false, "If true, create the CA for a fleet that is already running, or that will include hosts of the previous release.")
	return cmd
}

// InitAuthority creates an authority. A new fleet starts at the newest fleet level; an existing fleet keeps its level.
func InitAuthority(dir, cluster string, existing bool, now time.Time) (*pki.Authority, pki.GossipKeys, error) {
	if existing {
		return pki.Init(dir, cluster, now)
	}
	return pki.InitFleet(dir, cluster, fleetlevel.Known, now)
}

func pkiInit(out io.Writer, dir, cluster string, existing bool, now time.Time) error {
	a, keys, err := InitAuthority(dir, cluster, existing, now)
	switch {
	case errors.Is(err, fs.ErrExist):
		return fmt.Errorf("cannot create the CA: %w; an existing CA is never replaced, so choose another --dir", err)
	case err != nil:
		return fmt.Errorf("cannot create the CA: %w", err)
	}
	_, err = fmt.Fprintf(out, `Created the CA of fleet %q in %s:
  %-12s the CA bundle, for every host and user; expires on %s
  %-12s SECRET: anyone who has it can impersonate any host or user. Never copy it to a host; keep a backup in a safe place
  %-12s SECRET, for every host: encrypts gossip (key %s)
Hosts read cluster.name: %s from their certificates. Next, run this command for each host:
  picket pki host NAME --address=ADDRESS --dir=%s --out=DIRECTORY
`, a.Name(), dir, pki.FileCA, formatDate(a.Expiry()), pki.FileCAKey, pki.FileGossipKeys, pki.Fingerprint(keys.Keys[0]), a.Name(), dir)
	return err
}

// AuthorityError wraps the error of an action on the authority's directory, with a hint if files are missing.
func AuthorityError(action string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot %s: %w; --dir must be the CA directory from picket pki init, which contains %s and %s", action, err, pki.FileCA, pki.FileCAKey)
	}
	return fmt.Errorf("cannot %s: %w", action, err)
}
