package main

import (
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cluster/pki"
)

func newPKIRenewer(out io.Writer) *cobra.Command {
	var dir string
	var validity time.Duration
	var replace, admit bool
	cmd := &cobra.Command{
		Use:                   "renewer --dir=DIRECTORY [--admit] [--validity=TIME] [--replace]",
		DisableFlagsInUseLine: true,
		Short:                 "Let hosts renew the certificates of the fleet",
		Long: templates.LongDesc(`
			Let hosts renew the certificates of the fleet.

			This makes a key, renew.key, and adds its certificate to ca.crt. Copy ca.crt to every host, and renew.key to a few of them, best to
			two or three doors. When all hosts have the new ca.crt, these renew the certificates of all others: each when two thirds of its time are
			over, for as long as it was made. The files in /etc/picket/pki stay as they are, and a certificate that you copy there wins.

			Whoever has renew.key can make the certificate of a host valid for longer if he has that host's key too, and can pose as a host to
			a user whose connections go through him. He can be no user, and no other host to a host. Without ca.key nobody can add a door or a user.

			With --admit the doors that have renew.key also issue the certificates of plain hosts that join with a token (picket token create).
			Whoever has the key can then add plain hosts, under any name. An existing key is kept, and so is this permission in later runs.

			A certificate that has ended is not renewed: make another one for a host that was away for so long. Certificates of users are never
			renewed. Their kubeconfigs hold a copy of ca.crt: one that was made before this works with a host until the certificate that you made
			for that host ends, and is to be made again by then.

			Run it again when picket status says that the renewing authority expires. All hosts have to run a picketd that knows this command.`),
		Example: templates.Examples(`
			# Let hosts renew the certificates of the fleet
			picket pki renewer --dir=fleet

			# Also let hosts join with a token
			picket pki renewer --dir=fleet --admit

			# A host that had renew.key was stolen: replace it, after picket pki host has made new certificates for all hosts
			picket pki renewer --dir=fleet --replace`),
		Args: noArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(*cobra.Command, []string) error {
			if validity <= 0 {
				return fmt.Errorf("--validity: %s is over before it begins: give a time such as 43800h", validity)
			}
			create := pki.MakeRenewer
			if admit {
				create = pki.MakeAdmittingRenewer
			}
			r, changed, err := create(dir, validity, replace, time.Now())
			if err != nil {
				return authorityError("make a renewing authority", err)
			}
			return printRenewer(out, dir, r, changed)
		},
	}
	requireDirectory(cmd, &dir, "dir", "Directory of the fleet's authority.")
	cmd.Flags().DurationVar(&validity, "validity", pki.RenewerValidity, "How long it may renew certificates. None is valid for longer.")
	cmd.Flags().BoolVar(&admit, "admit", false, "If true, the key may also issue the certificates of plain hosts that join with a token.")
	cmd.Flags().BoolVar(&replace, "replace", false, "If true, make a new key, and remove the renewing authorities of before from ca.crt: what they have renewed or admitted is refused.")
	return cmd
}

func printRenewer(out io.Writer, dir string, r *pki.Renewer, changed bool) error {
	does, holders := "renews the certificates of hosts", "two or three hosts that shall renew the others' certificates"
	if r.Admits() {
		does, holders = "admits plain hosts and "+does, "the doors"
	}
	done := "is in"
	if !changed {
		done = "was already in"
	}
	_, err := fmt.Fprintf(out, `Authority %s, which %s until %s, %s %s.
  %-12s copy it to %s of every host
  %-12s SECRET: copy it there too, on %s, owner root, mode 0600
`, r.Fingerprint(), does, formatDate(r.Expiry()), done, filepath.Join(dir, pki.FileCA), pki.FileCA, hostPKI, pki.FileRenewKey, holders)
	if err == nil && pki.HasManagedHosts(dir) {
		_, err = fmt.Fprintf(out, "Hosts that joined with a token need no copies:\n  %s\n", deliverCommand(dir))
	}
	return err
}
