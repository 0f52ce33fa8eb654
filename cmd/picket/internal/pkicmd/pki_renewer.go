package pkicmd

import (
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/pki"
)

func newPKIRenewer(out io.Writer) *cobra.Command {
	var dir string
	var validity time.Duration
	var replace, admit bool
	cmd := &cobra.Command{
		Use:                   "renewer --dir=DIRECTORY [--admit] [--validity=TIME] [--replace]",
		DisableFlagsInUseLine: true,
		Short:                 "Enable automatic renewal of host certificates",
		Long: templates.LongDesc(`
			Enable automatic renewal of host certificates.

			The command creates a renewal key (renew.key) and adds its certificate, the renewal CA, to ca.crt. Copy ca.crt to every
			host, and renew.key to two or three hosts, preferably doors. After all hosts have the new ca.crt, the hosts with renew.key
			renew each host certificate when two thirds of its lifetime have passed, for the same lifetime. Renewal does not change the
			files in /etc/picket/pki, and a certificate that you copy there takes precedence.

			An attacker who has renew.key can extend the certificate of a host whose key they also have, and can impersonate a host to
			users whose connections they intercept. They cannot impersonate a user, or impersonate a host to other hosts. Adding a door
			or a user always requires ca.key.

			With --admit, doors that have renew.key also issue certificates to plain hosts that join with a token (see picket token
			create). Anyone who has the key can then add plain hosts under any name. Later runs keep the existing key and this
			permission.

			Expired certificates are not renewed: issue a new certificate for a host that was down for that long. User certificates are
			never renewed. A kubeconfig contains a copy of ca.crt, so a kubeconfig from before this command works with a host only until
			the certificate that you issued for that host expires. Recreate such kubeconfigs before then.

			Run the command again when picket status reports that the CA certificate of the renewal key expires. All hosts must run
			a release that supports renewal.`),
		Example: templates.Examples(`
			# Enable automatic renewal
			picket pki renewer --dir=picket-fleet

			# Also allow hosts to join with a token
			picket pki renewer --dir=picket-fleet --admit

			# Replace a stolen renew.key, after you have issued new certificates for all hosts with picket pki host
			picket pki renewer --dir=picket-fleet --replace`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(*cobra.Command, []string) error {
			if validity <= 0 {
				return fmt.Errorf("--validity: %s is not positive: use a duration such as 43800h", validity)
			}
			create := pki.MakeRenewer
			if admit {
				create = pki.MakeAdmittingRenewer
			}
			r, changed, err := create(dir, validity, replace, time.Now())
			if err != nil {
				return AuthorityError("create the renewal CA", err)
			}
			return printRenewer(out, dir, r, changed)
		},
	}
	requireDirectory(cmd, &dir, "dir", "Directory of the fleet's CA.")
	cmd.Flags().DurationVar(&validity, "validity", pki.RenewerValidity, "How long the renewal CA is valid. Renewed certificates never outlive it.")
	cmd.Flags().BoolVar(&admit, "admit", false, "If true, the renewal key can also issue certificates to plain hosts that join with a token.")
	cmd.Flags().BoolVar(&replace, "replace", false, "If true, create a new key and remove the previous renewal CAs from ca.crt. Hosts then reject all certificates that those CAs issued.")
	return cmd
}

func printRenewer(out io.Writer, dir string, r *pki.Renewer, changed bool) error {
	does, holders := "renews the certificates of hosts", "the two or three hosts that should renew certificates"
	if r.Admits() {
		does, holders = "admits plain hosts and "+does, "the doors"
	}
	done := "is in"
	if !changed {
		done = "was already in"
	}
	_, err := fmt.Fprintf(out, `Renewal CA %s, which %s until %s, %s %s.
  %-12s copy it to %s on every host
  %-12s SECRET: copy it to the same directory on %s (owner root, mode 0600)
`, r.Fingerprint(), does, formatDate(r.Expiry()), done, filepath.Join(dir, pki.FileCA), pki.FileCA, hostPKI, pki.FileRenewKey, holders)
	if err == nil && pki.HasManagedHosts(dir) {
		_, err = fmt.Fprintf(out, "Hosts that joined with a token need no copies. To update them, run:\n  %s\n", deliverCommand(dir))
	}
	return err
}
