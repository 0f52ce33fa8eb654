package pkicmd

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/clientcmd"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/text/typo"
)

func newPKIRevoke(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	var serial, file, dir string
	output := genericclioptions.NewPrintFlags("")
	cmd := &cobra.Command{
		Use:                   "revoke [NAME | --serial=HEX | --file=FILE]",
		DisableFlagsInUseLine: true,
		Short:                 "Revoke the certificates of a user",
		Long: templates.LongDesc(`
			Revoke the certificates of a user, or list the revoked certificates.

			With NAME, the command revokes all certificates that were issued to that user so far. A certificate that you issue
			afterwards works immediately, provided that the clock of the issuing machine is past the time that the command prints. With
			--serial or --file, the command revokes a single certificate. Without arguments, it lists the revocations.

			All reachable hosts apply a revocation within two seconds and close the user's open sessions, such as logs and exec. A host
			that is down or unreachable syncs with its peers when it returns, before it serves requests. A host whose disk is full also
			rejects the certificates. You cannot undo a revocation: issue a new certificate with picket pki user instead.

			The fleet has no list of users, so the command looks up the name or the serial number in the CA directory, and warns
			if it finds neither. It waits a few seconds for all hosts to confirm, and lists the hosts that did not.

			The exit code is 0 if all hosts confirmed, and 1 if nothing was revoked. It is 2 if the revocation is in effect, but some hosts
			did not confirm it, or no host could save it.

			To revoke the certificate of a host, use picket delete node.`),
		Example: templates.Examples(`
			# Revoke all certificates of the user ana, and issue a new certificate
			picket pki revoke ana
			picket pki user ana --role=admin --server=10.0.0.1:9746 --dir=picket-fleet --out=ana.kubeconfig

			# Revoke only the certificate in one kubeconfig
			picket pki revoke --file=old.kubeconfig

			# List the revocations
			picket pki revoke`),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			target, err := parseRevocation(args, serial, file)
			if err != nil {
				return cmdutil.UsageErrorf(cmd, "%s", err)
			}
			client, err := f.RESTClient()
			switch {
			case err != nil:
				return err
			case target == nil:
				list, err := cli.FetchRevocations(cmd.Context(), client)
				if err != nil {
					return err
				}
				return cli.PrintResult(output, list, streams.Out, func(out io.Writer) error { return printRevocations(list, out) })
			}
			status, err := cli.Revoke(cmd.Context(), client, *target)
			if err != nil {
				return err
			}
			err = printRevoked(status, streams)
			if file == "" {
				warnUnlessIssued(*target, dir, cli.FetchFleetInfo(cmd.Context(), f).Name, streams.ErrOut)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&serial, "serial", "", "The serial number of the certificate to revoke, in hexadecimal, as openssl x509 -serial prints it.")
	cmd.Flags().StringVarP(&file, "file", "f", "", "A kubeconfig or certificate file with the certificate to revoke.")
	cmd.Flags().StringVar(&dir, "dir", "", "Directory of the fleet's CA. The default is "+DefaultDir+" in the working directory or in your home directory.")
	cli.AddOutput(cmd, output)
	return cmd
}

// DefaultDir is the CA directory that picket init creates in the user's home directory.
const DefaultDir = "picket-fleet"

// warnUnlessIssued warns if the CA directory has no certificate that a revocation covers. That is no error, because a copy of the directory
// may have issued one. A similar name may belong to another user, so the warning does not suggest revoking it.
func warnUnlessIssued(r pki.Revocation, dir, fleet string, warnings io.Writer) {
	home, _ := os.UserHomeDir() // without one, only the working directory is tried
	for _, candidate := range []string{DefaultDir, filepath.Join(home, DefaultDir)} {
		if dir == "" && isDirOf(candidate, fleet) {
			dir = candidate
		}
	}
	records, err := pki.ReadIssued(dir)
	if dir == "" || err != nil || len(records) == 0 {
		fmt.Fprintf(warnings, "Warning: cannot check that a certificate for %s exists, so a typing error would revoke nothing. To check, add --dir with the CA directory\n",
			cmp.Or(r.User, r.Serial))
		return
	}
	var names []string
	for _, record := range records {
		if record.Kind != pki.IssuedUser {
			continue
		}
		if record.Name == r.User || record.Serial == r.Serial {
			return
		}
		names = append(names, record.Name)
	}
	unknown := dir + " has issued no certificate for " + cmp.Or(r.User, r.Serial)
	if similar, ok := typo.Nearest(r.User, names, 3); ok {
		unknown += " (the most similar name is " + similar + ")"
	}
	fmt.Fprintf(warnings, "Warning: %s. Unless a copy of that directory has, nobody has lost access. List the users with: picket pki users --dir=%s\n", unknown, dir)
}

// isDirOf reports whether dir has the CA of a fleet. fleet is "" if its name is unknown.
func isDirOf(dir, fleet string) bool {
	a, err := pki.ReadAuthority(dir)
	return err == nil && (fleet == "" || a.Name() == fleet)
}

// printRevoked prints the result of a revocation. It returns an error unless every host has confirmed the revocation and some host has saved
// it. The client has printed the details already, as warnings.
func printRevoked(status metav1.Status, streams genericiooptions.IOStreams) error {
	if _, err := fmt.Fprintln(streams.Out, status.Message); err != nil {
		return err
	}
	has := func(t metav1.CauseType) bool {
		return status.Details != nil && slices.ContainsFunc(status.Details.Causes, func(c metav1.StatusCause) bool { return c.Type == t })
	}
	switch {
	case has(pki.CauseNotConfirmed):
		return cli.IncompleteError("not every host has confirmed the revocation: see the warnings")
	case has(pki.CauseNotDurable):
		return cli.IncompleteError("no host has saved the revocation: see the warnings")
	}
	return nil
}

// parseRevocation returns what to revoke, or nil. A serial number comes with the certificate's user if a file names one.
func parseRevocation(args []string, serial, file string) (*pki.Revocation, error) {
	given := len(args)
	for _, flag := range []string{serial, file} {
		if flag != "" {
			given++
		}
	}
	switch {
	case given == 0:
		return nil, nil
	case given > 1:
		return nil, errors.New("pass only one of NAME, --serial and --file")
	case len(args) == 1:
		return &pki.Revocation{User: args[0]}, checkUser(args[0])
	case file != "":
		cert, err := readCertificate(file)
		if err != nil {
			return nil, fmt.Errorf("--file: %w", err)
		}
		user := cert.Subject.CommonName
		if slices.Contains(cert.Subject.Organization, pki.GroupHosts) {
			return nil, fmt.Errorf("--file: %s contains the certificate of a host. To revoke it, run: picket delete node %s", file, user)
		}
		return &pki.Revocation{User: user, Serial: pki.Serial(cert)}, nil
	}
	number := strings.TrimLeft(strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(serial, "serial="), ":", "")), "0")
	if number == "" || strings.Trim(number, "0123456789abcdef") != "" {
		return nil, fmt.Errorf("--serial: %s is not a hexadecimal number", QuoteTruncated(serial))
	}
	return &pki.Revocation{Serial: number}, nil
}

// readCertificate reads a certificate, or the one of a kubeconfig's current user.
func readCertificate(file string) (*x509.Certificate, error) {
	text, err := cli.ReadInputFile(file)
	if err != nil {
		return nil, err
	}
	if block, _ := pem.Decode(text); block == nil {
		config, err := clientcmd.Load(text)
		if err != nil {
			return nil, fmt.Errorf("%s is neither a certificate nor a kubeconfig: %w; for a browser certificate, pass --serial with the serial number that picket pki user printed (also listed in %s)", file, err, pki.FileIssued)
		}
		user := config.AuthInfos[""]
		if c := config.Contexts[config.CurrentContext]; c != nil {
			user = config.AuthInfos[c.AuthInfo]
		}
		if user == nil || len(user.ClientCertificateData) == 0 {
			return nil, fmt.Errorf("%s: the user of the current context has no client-certificate-data: pass the certificate file instead", file)
		}
		text = user.ClientCertificateData
	}
	cert, err := pki.Pair{Cert: text}.Leaf()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return cert, nil
}

func printRevocations(r cli.Revocations, out io.Writer) error {
	if len(r.Items) == 0 {
		_, err := fmt.Fprintln(out, "No certificate is revoked.")
		return err
	}
	rows := []string{"USER\tCERTIFICATE\tREVOKED\tBY"}
	for _, i := range r.Items {
		rows = append(rows, strings.Join([]string{cli.OrNone(i.User), cmp.Or(i.Serial, "all issued before"), i.Time.UTC().Format(time.RFC3339), i.Author}, "\t"))
	}
	return cli.PrintTable(out, rows...)
}
