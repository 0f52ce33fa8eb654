package main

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

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/cluster/pki"
)

// hostPKI is the default of api.pki, the directory of a host's certificates and keys.
const hostPKI = "/etc/picket/pki"

// newPKICommand returns the commands that manage the certificates and keys of a fleet. They work on files; rotate-ca, revoke and
// deliver also contact an agent, and so does gossip-key if hosts have joined with a token.
func newPKICommand(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pki",
		Short: "Make the certificates and keys of a fleet",
		Long: templates.LongDesc(`
			Make the certificates and keys of a fleet.

			All but revoke and deliver happens in files, on the machine of whoever keeps the fleet's authority. Of the others only rotate-ca asks a host, and
			gossip-key if hosts have joined with a token.
			One directory, --dir, holds the authority; what hosts and users get goes elsewhere and is copied to them, by Ansible or by hand.

			A host that has no certificate, and joins no others, needs none of this: it makes an authority of its own.`),
		Example: templates.Examples(`
			# Make the authority of a fleet called prod
			picket pki init --dir=fleet --cluster=prod

			# Make what host-01 needs, and copy it there
			picket pki host host-01 --address=10.0.0.1,host-01.lan --dir=fleet --out=hosts/host-01
			scp hosts/host-01/* root@10.0.0.1:/etc/picket/pki/

			# Make a kubeconfig for ana, who may do everything
			picket pki user ana --role=admin --server=10.0.0.1:9746 --dir=fleet --out=ana.kubeconfig`),
		Run: cmdutil.DefaultSubCommandRun(streams.ErrOut),
	}
	cmd.AddCommand(newPKIInit(streams.Out), newPKIHost(streams), newPKIUser(streams), newPKIGossipKey(f, streams.Out), newPKIDeliver(f, streams.Out),
		newPKIRenewer(streams.Out), newPKIRotateCA(f, streams.Out), newPKIRevoke(f, streams))
	return cmd
}

func newPKIInit(out io.Writer) *cobra.Command {
	var dir, cluster string
	var existing bool
	cmd := &cobra.Command{
		Use:                   "init --dir=DIRECTORY [--cluster=NAME] [--existing-fleet]",
		DisableFlagsInUseLine: true,
		Short:                 "Make the authority of a fleet",
		Long: templates.LongDesc(`
			Make the authority of a fleet, and the first key for its gossip.

			The directory then holds ca.crt, ca.key and gossip.keys. Whoever has ca.key can be any host and any user: keep it on one machine
			that is no host, and keep a copy of the directory in a safe place. Without ca.key no host and no user can be added.
			An authority that is there is never replaced.`),
		Example: templates.Examples(`
			# Make the authority of a fleet called prod
			picket pki init --dir=fleet --cluster=prod`),
		Args: noArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(*cobra.Command, []string) error {
			if errs := validation.IsDNS1123Label(cluster); len(errs) > 0 {
				return fmt.Errorf("--cluster: %q cannot be the name of a fleet: %s", cluster, strings.Join(errs, "; "))
			}
			return pkiInit(out, dir, cluster, existing, time.Now())
		},
	}
	requireDirectory(cmd, &dir, "dir", "Directory to make the authority in. It is made when it is not there.")
	cmd.Flags().StringVar(&cluster, "cluster", "picket", "Name of the fleet. Its hosts read it from their certificates.")
	cmd.Flags().BoolVar(&existing, "existing-fleet", false, "If true, the authority is for a fleet that already runs, or that is to have hosts of older releases.")
	return cmd
}

// initAuthority creates an authority. A new fleet starts at the newest fleet level; an existing fleet keeps its level.
func initAuthority(dir, cluster string, existing bool, now time.Time) (*pki.Authority, pki.GossipKeys, error) {
	if existing {
		return pki.Init(dir, cluster, now)
	}
	return pki.InitFleet(dir, cluster, fleetlevel.Known, now)
}

func pkiInit(out io.Writer, dir, cluster string, existing bool, now time.Time) error {
	a, keys, err := initAuthority(dir, cluster, existing, now)
	switch {
	case errors.Is(err, fs.ErrExist):
		return fmt.Errorf("cannot make an authority: %w, and nothing is replaced: give a --dir where there is none", err)
	case err != nil:
		return fmt.Errorf("cannot make an authority: %w", err)
	}
	_, err = fmt.Fprintf(out, `The authority of fleet %q is in %s:
  %-12s for every host and user; expires on %s
  %-12s SECRET: who has it can be any host and any user. It never goes to a host; keep a copy in a safe place
  %-12s SECRET, for every host: encrypts gossip (key %s)
Its hosts get cluster.name: %s from their certificates. Next, for every one of them: picket pki host NAME --address=ADDRESS --dir=%s --out=DIRECTORY
`, a.Name(), dir, pki.FileCA, formatDate(a.Expiry()), pki.FileCAKey, pki.FileGossipKeys, pki.Fingerprint(keys.Keys[0]), a.Name(), dir)
	return err
}

// authorityError wraps the error of an action on the authority's directory, with a hint if files are missing.
func authorityError(action string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot %s: %w: --dir is the directory with %s and %s that picket pki init has made", action, err, pki.FileCA, pki.FileCAKey)
	}
	return fmt.Errorf("cannot %s: %w", action, err)
}
