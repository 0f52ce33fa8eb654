package pkicmd

import (
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/pki"
)

// Destination has the directory of the authority, and where to write the new files.
type Destination struct {
	Dir, Out string
	Validity time.Duration
	force    bool
	Warnings io.Writer
}

func (d *Destination) addFlags(cmd *cobra.Command) {
	requireDirectory(cmd, &d.Dir, "dir", "Directory of the fleet's CA, created by picket pki init.")
	cmd.Flags().DurationVar(&d.Validity, "validity", pki.DefaultValidity, "How long the certificate is valid, such as 720h. It never outlives the CA.")
	cmd.Flags().BoolVar(&d.force, "force", false, "If true, overwrite existing files.")
}

// ReadAuthority reads the authority that signs.
func (d *Destination) ReadAuthority() (*pki.Authority, error) {
	if d.Validity <= 0 {
		return nil, fmt.Errorf("--validity: %s is not positive: use a duration such as 8760h", d.Validity)
	}
	a, err := pki.ReadAuthority(d.Dir)
	if err != nil {
		return nil, AuthorityError("issue a certificate", err)
	}
	return a, nil
}

// RecordCertificate records a new certificate in the authority's directory, with the command that reissues it. A read-only directory causes
// only a warning.
func (d *Destination) RecordCertificate(a *pki.Authority, leaf *x509.Certificate, command ...string) error {
	command = append(command, "--validity="+d.Validity.String(), "--dir="+d.Dir, "--out="+d.Out)
	err := a.Record(d.Dir, leaf, cli.ShellJoin(append([]string{"picket", "pki"}, command...)))
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		fmt.Fprintf(d.Warnings, "Warning: cannot record this certificate, so picket pki rotate-ca will not list it: %v\n", err)
		return nil
	}
	return err
}

// explainExists adds the fix to an error about existing files.
func explainExists(err error) error {
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%w; choose another --out, or use --force to replace it with a new key and certificate", err)
	}
	return err
}

func newPKIUser(streams genericiooptions.IOStreams) *cobra.Command {
	out, to := streams.Out, Destination{Warnings: streams.ErrOut}
	var role string
	var servers []string
	var browser bool
	cmd := &cobra.Command{
		Use:                   "user NAME --role=viewer|operator|admin [--server=HOST:PORT]... --dir=DIRECTORY --out=FILE [--browser]",
		DisableFlagsInUseLine: true,
		Short:                 "Create a kubeconfig for a user",
		Long: templates.LongDesc(`
			Create a kubeconfig with a client certificate for a user. It works with picket and with standard kubectl.

			NAME is recorded as the author of the user's changes. Each role includes the permissions of the roles before it:

			* viewer: read everything except the data of Secrets, and follow logs
			* operator: also restart, undo and pause rollouts, label and cordon hosts, and delete pods
			* admin: everything, including apply, exec, reading Secrets and deleting hosts

			Each --server is the address of a door, and must be listed in that door's certificate. The default is the doors whose
			certificates were issued from --dir, with port 9746. kubectl uses only the first server. picket fails over to the other
			servers, and to doors that you add later.

			With --browser, the command creates a certificate that you import into a browser to use the dashboard that a host serves.
			--server is then the address of that dashboard.`),
		Example: templates.Examples(`
			# Create an admin kubeconfig for the user ana, and use it
			picket pki user ana --role=admin --dir=picket-fleet --out=ana.kubeconfig
			kubectl --kubeconfig=ana.kubeconfig get pods -o wide

			# Create a read-only kubeconfig that is valid for 30 days
			picket pki user dashboard --role=viewer --server=host-01.lan:9746 --validity=720h --dir=picket-fleet --out=dashboard.kubeconfig

			# Create a certificate for a browser
			picket pki user ana --role=viewer --browser --server=host-01.example.com:9748 --dir=picket-fleet --out=ana.p12`),
		Args: cli.ExactlyOneName, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(_ *cobra.Command, args []string) error {
			user := pki.User{Name: args[0], Validity: to.Validity, Browser: browser}
			if browser && to.Out == "-" {
				return errors.New("--out must be a file name with --browser, such as " + user.Name + ".p12")
			}
			var err error
			user.Role, err = pki.ParseRole(role)
			if err != nil {
				return fmt.Errorf("--role: %w", err)
			}
			if err := errors.Join(checkUser(user.Name), checkServers(servers, browser)); err != nil {
				return err
			}
			return IssueUser(out, to, user, role, servers, time.Now())
		},
	}
	to.addFlags(cmd)
	cmd.Flags().StringVar(&to.Out, "out", "", "File to write the kubeconfig to, or - for stdout. With --browser, the certificate file.")
	cmd.Flags().StringVar(&role, "role", "", "The user's role: viewer, operator or admin.")
	cmd.Flags().StringSliceVar(&servers, "server", nil, "HOST:PORT of a door's API. Can be repeated. With --browser, HOST:PORT of the dashboard.")
	cmd.Flags().BoolVar(&browser, "browser", false, "If true, create a certificate for a browser instead of a kubeconfig.")
	requireFlags(cmd, "out", "role")
	// Fails only for an unknown flag.
	_ = cmd.RegisterFlagCompletionFunc("role", cobra.FixedCompletions([]string{"viewer", "operator", "admin"}, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// IssueUser issues a user's certificate, and writes it as a kubeconfig or for a browser.
func IssueUser(out io.Writer, to Destination, user pki.User, role string, servers []string, now time.Time) error {
	a, err := to.ReadAuthority()
	if err != nil {
		return err
	}
	command := userCommand(user, role, servers)
	if len(servers) == 0 {
		servers, err = recordedDoors(to.Dir, now)
		if err != nil {
			return err
		}
	}
	pair, err := a.IssueUser(user, now)
	if err != nil {
		return err
	}
	leaf, err := pair.Leaf()
	if err != nil {
		return err
	}
	if err := to.RecordCertificate(a, leaf, command...); err != nil {
		return fmt.Errorf("cannot issue the certificate of %s: %w", user.Name, err)
	}
	if user.Browser {
		return writeForBrowser(out, to, pair, leaf, fmt.Sprintf("%s of fleet %q, for https://%s/, expires on %s", role, a.Name(), servers[0], formatExpiry(leaf, a)))
	}
	text := pki.FleetKubeconfig(serverURLs(servers), a.TrustedPEM(), pair, a.Name(), user.Name)
	if to.Out == "-" { // the next command of a pipe must get the kubeconfig only
		_, err := out.Write(text)
		return err
	}
	if err := pki.WriteSecret(to.Out, text, to.force); err != nil {
		return explainExists(fmt.Errorf("cannot write the kubeconfig of %s: %w", user.Name, err))
	}
	_, err = fmt.Fprintf(out, `Wrote the kubeconfig of %s (%s of fleet %q) to %s. It connects to %s and expires on %s.
SECRET: anyone who has this file can act as %s. Use it with picket config add FILE, picket --kubeconfig=FILE or kubectl --kubeconfig=FILE.
`, user.Name, role, a.Name(), to.Out, strings.Join(servers, ", "), formatExpiry(leaf, a), user.Name)
	return err
}

// userCommand returns the arguments of picket pki that reissue a user's certificate.
func userCommand(user pki.User, role string, servers []string) []string {
	command := []string{"user", user.Name, "--role=" + role}
	for _, server := range servers {
		command = append(command, "--server="+server)
	}
	if user.Browser {
		command = append(command, "--browser")
	}
	return command
}

// writeForBrowser writes a certificate and its key in the form that browsers import.
func writeForBrowser(out io.Writer, to Destination, pair pki.Pair, leaf *x509.Certificate, about string) error {
	user, password := leaf.Subject.CommonName, rand.Text()
	file, err := pair.PKCS12(password)
	if err == nil {
		err = pki.WriteSecret(to.Out, file, to.force)
	}
	if err != nil {
		return explainExists(fmt.Errorf("cannot issue the certificate of %s: %w", user, err))
	}
	_, err = fmt.Fprintf(out, `Wrote the certificate of %s (%s) to %s.
Import it into the browser of %[1]s with this password: %[4]s
SECRET: anyone who has the file and the password can act as %[1]s. To revoke the certificate, run: picket pki revoke --serial=%[5]s
`, user, about, to.Out, password, pki.Serial(leaf))
	return err
}

// formatExpiry returns the expiry date of a certificate, with a note if the authority expires at the same time.
func formatExpiry(leaf *x509.Certificate, a *pki.Authority) string {
	if leaf.NotAfter.Equal(a.Expiry()) {
		return formatDate(leaf.NotAfter) + ", together with the CA"
	}
	return formatDate(leaf.NotAfter)
}

func formatDate(t time.Time) string { return t.UTC().Format(time.DateOnly) }
