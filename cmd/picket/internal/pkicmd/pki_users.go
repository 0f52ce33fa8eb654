package pkicmd

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/printers"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/pki"
)

// FileAdminKubeconfig is the kubeconfig that picket init writes to the CA directory.
const FileAdminKubeconfig = "admin.kubeconfig"

func newPKIUsers(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:                   "users --dir=DIRECTORY",
		DisableFlagsInUseLine: true,
		Short:                 "List the users and when their certificates expire",
		Long: templates.LongDesc(`
			List the last certificate that was issued from --dir for each user and role. The column REVOKED needs a connection to the
			fleet.`),
		Example: templates.Examples(`
			# List the users
			picket pki users --dir=picket-fleet`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return listUsers(streams, dir, time.Now(), func() ([]pki.Revocation, error) { return fetchRevocations(cmd.Context(), f, dir) })
		},
	}
	requireDirectory(cmd, &dir, "dir", "Directory of the fleet's CA.")
	return cmd
}

// fetchRevocations returns the revocations of the fleet whose CA is in dir.
func fetchRevocations(ctx context.Context, f cmdutil.Factory, dir string) ([]pki.Revocation, error) {
	ctx, cancel := context.WithTimeout(ctx, cli.PingTimeout)
	defer cancel()
	client, err := f.RESTClient()
	if err != nil {
		return nil, err
	}
	list, err := cli.FetchRevocations(ctx, client)
	if err != nil {
		return nil, err
	}
	if fleet := cli.FetchFleetInfo(ctx, f).Name; !isDirOf(dir, fleet) {
		return nil, fmt.Errorf("picket is connected to the fleet %s, whose CA is not in %s", fleet, dir)
	}
	return list.Items, nil
}

// revokedAt returns the date on which a certificate was revoked, or "no".
func revokedAt(r pki.IssuedRecord, revocations []pki.Revocation) string {
	serial, _ := new(big.Int).SetString(r.Serial, 16)
	cert := &x509.Certificate{Subject: pkix.Name{CommonName: r.Name}, SerialNumber: serial, NotBefore: r.NotBefore}
	for _, revocation := range revocations {
		if revocation.Covers(cert) {
			return formatDate(revocation.Time)
		}
	}
	return "no"
}

func listUsers(streams genericiooptions.IOStreams, dir string, now time.Time, fetch func() ([]pki.Revocation, error)) error {
	records, err := pki.ReadIssued(dir)
	if err == nil && len(records) == 0 {
		_, err = os.Stat(filepath.Join(dir, pki.FileIssued))
	}
	if err != nil {
		return AuthorityError("list the users", err)
	}
	last := map[string]pki.IssuedRecord{}
	for _, r := range records {
		_, rest, _ := strings.Cut(r.Command, " --role=")
		role, _, _ := strings.Cut(rest, " ")
		if strings.Contains(rest, " --browser ") {
			role += " (browser)"
		}
		if r.Kind == pki.IssuedUser {
			last[r.Name+"\t"+role] = r
		}
	}
	revocations, unknown := fetch()
	if unknown != nil {
		fmt.Fprintf(streams.ErrOut, "Warning: cannot show who is revoked: %v. Run the command on a door, or add --kubeconfig\n", unknown)
	}
	aligned := printers.GetNewTabWriter(streams.Out)
	table := io.Writer(aligned) // Flush returns the error
	fmt.Fprintln(table, "NAME\tROLE\tEXPIRES\tLEFT\tSERIAL\tREVOKED")
	for _, user := range slices.Sorted(maps.Keys(last)) {
		r, left := last[user], "expired"
		if now.Before(r.NotAfter) {
			left = duration.HumanDuration(r.NotAfter.Sub(now))
		}
		revoked := "unknown"
		if unknown == nil {
			revoked = revokedAt(r, revocations)
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\n", user, formatDate(r.NotAfter), left, r.Serial, revoked)
	}
	return aligned.Flush()
}

func newPKIRenew(streams genericiooptions.IOStreams) *cobra.Command {
	to := Destination{Validity: pki.DefaultValidity, Warnings: streams.ErrOut}
	cmd := &cobra.Command{
		Use:                   "renew [KUBECONFIG]... --dir=DIRECTORY",
		DisableFlagsInUseLine: true,
		Short:                 "Renew the certificates in a kubeconfig",
		Long: templates.LongDesc(`
			Renew the certificates in kubeconfigs, also after they have expired. Each user of this fleet gets a new key and certificate
			with the same name, role and lifetime, and the current CA bundle. Other entries stay as they are.

			Without arguments, the command renews admin.kubeconfig in --dir, and the contexts from picket config add.

			The command works offline, so it does not know of revocations: renewing the kubeconfig of a revoked user restores access.`),
		Example: templates.Examples(`
			# Renew your own access
			picket pki renew --dir=picket-fleet

			# Renew the kubeconfig of the user ana
			picket pki renew ana.kubeconfig --dir=picket-fleet`),
		RunE: func(_ *cobra.Command, paths []string) error {
			return renewKubeconfigs(streams.Out, to, paths, time.Now())
		},
	}
	requireDirectory(cmd, &to.Dir, "dir", "Directory of the fleet's CA.")
	return cmd
}

var errNoUser = errors.New("no user of this CA was found: pass a kubeconfig of this fleet, or create one with picket pki user")

func renewKubeconfigs(out io.Writer, to Destination, paths []string, now time.Time) error {
	a, err := to.ReadAuthority()
	if err != nil {
		return err
	}
	defaults, result := len(paths) == 0, errNoUser
	if defaults {
		paths = []string{filepath.Join(to.Dir, FileAdminKubeconfig), cli.DefaultConfigFile()}
	}
	for _, to.Out = range paths {
		var done bytes.Buffer
		_, err := os.Stat(to.Out)
		if err == nil {
			err = cli.UpdateConfigFile(to.Out, func(config *clientcmdapi.Config) error { return renewUsers(&done, to, a, config, now) })
		}
		if defaults && (errors.Is(err, os.ErrNotExist) || errors.Is(err, errNoUser)) {
			continue
		} else if err != nil {
			return fmt.Errorf("cannot renew %s: %w", to.Out, err)
		}
		_, result = done.WriteTo(out)
	}
	return result
}

// renewUsers replaces the credentials in a kubeconfig that the authority has issued.
func renewUsers(out io.Writer, to Destination, a *pki.Authority, config *clientcmdapi.Config, now time.Time) error {
	result := errNoUser
	for _, name := range slices.Sorted(maps.Keys(config.AuthInfos)) {
		entry := config.AuthInfos[name]
		user, role, ok := userOf(entry.ClientCertificateData, a)
		if _, err := tls.X509KeyPair(entry.ClientCertificateData, entry.ClientKeyData); err != nil || !ok { // a certificate alone is public
			continue
		}
		pair, err := a.IssueUser(user, now)
		if err != nil {
			return err
		}
		leaf, err := pair.Leaf()
		to.Validity = user.Validity
		if err == nil {
			err = to.RecordCertificate(a, leaf, userCommand(user, role, nil)...)
		}
		if err != nil {
			return err
		}
		entry.ClientCertificateData, entry.ClientKeyData = pair.Cert, pair.Key
		for _, c := range config.Contexts {
			if cluster := config.Clusters[c.Cluster]; c.AuthInfo == name && cluster != nil && len(cluster.CertificateAuthorityData) > 0 {
				cluster.CertificateAuthorityData = a.TrustedPEM()
			}
		}
		_, result = fmt.Fprintf(out, "Renewed the certificate of %s (%s) in %s. It expires on %s.\n", user.Name, role, to.Out, formatExpiry(leaf, a))
	}
	return result
}

// userOf returns the user of a certificate, if this authority has signed it.
func userOf(certificate []byte, a *pki.Authority) (user pki.User, role string, ok bool) {
	leaf, leafErr := pki.Pair{Cert: certificate}.Leaf()
	ca, caErr := pki.Pair{Cert: a.CertificatePEM()}.Leaf()
	if leafErr != nil || caErr != nil || leaf.CheckSignatureFrom(ca) != nil || len(leaf.Subject.Organization) != 1 {
		return user, "", false
	}
	role = strings.TrimSuffix(strings.TrimPrefix(leaf.Subject.Organization[0], "picket:"), "s")
	parsed, err := pki.ParseRole(role)
	return pki.User{Name: leaf.Subject.CommonName, Role: parsed, Validity: leaf.NotAfter.Sub(pki.Made(leaf))}, role, err == nil
}
