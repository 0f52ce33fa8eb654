package main

import (
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cluster/pki"
)

// destination has the directory of the authority, and where to write the new files.
type destination struct {
	dir, out string
	validity time.Duration
	force    bool
	warnings io.Writer
}

func (d *destination) addFlags(cmd *cobra.Command) {
	requireDirectory(cmd, &d.dir, "dir", "Directory of the fleet's authority, made by picket pki init.")
	cmd.Flags().DurationVar(&d.validity, "validity", pki.DefaultValidity, "How long the certificate is valid, such as 720h. It ends with the authority at the latest.")
	cmd.Flags().BoolVar(&d.force, "force", false, "If true, replace what is there.")
}

// readAuthority reads the authority that signs.
func (d *destination) readAuthority() (*pki.Authority, error) {
	if d.validity <= 0 {
		return nil, fmt.Errorf("--validity: %s is over before it begins: give a time such as 8760h", d.validity)
	}
	a, err := pki.ReadAuthority(d.dir)
	if err != nil {
		return nil, authorityError("make a certificate", err)
	}
	return a, nil
}

// recordCertificate records a new certificate in the authority's directory, with the command that reissues it. A read-only directory causes
// only a warning.
func (d *destination) recordCertificate(a *pki.Authority, leaf *x509.Certificate, command ...string) error {
	command = append(command, "--validity="+d.validity.String(), "--dir="+d.dir, "--out="+d.out)
	err := a.Record(d.dir, leaf, shellJoin(append([]string{"picket", "pki"}, command...)))
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		fmt.Fprintf(d.warnings, "Warning: picket pki rotate-ca will not know of this certificate: %v\n", err)
		return nil
	}
	return err
}

// shellJoin quotes words for a shell where they need it.
func shellJoin(words []string) string {
	quoted := slices.Clone(words)
	for i, w := range words {
		if w == "" || strings.ContainsFunc(w, func(r rune) bool {
			return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_=./:,@+%", r)
		}) {
			quoted[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}

// explainExists adds the fix to an error about existing files.
func explainExists(err error) error {
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%w, and is not replaced: give another --out, or --force to put a new key and certificate in its place", err)
	}
	return err
}

func newPKIUser(streams genericiooptions.IOStreams) *cobra.Command {
	out, to := streams.Out, destination{warnings: streams.ErrOut}
	var role string
	var servers []string
	var browser bool
	cmd := &cobra.Command{
		Use:                   "user NAME --role=viewer|operator|admin [--server=HOST:PORT]... --dir=DIRECTORY --out=FILE [--browser]",
		DisableFlagsInUseLine: true,
		Short:                 "Make a kubeconfig for a user",
		Long: templates.LongDesc(`
			Make a kubeconfig with a certificate for a user. picket --kubeconfig and stock kubectl --kubeconfig take it.

			NAME is kept as the author of what the user changes. The roles, each of which may do what those before it may:

			 *  viewer: read everything but the data of Secrets, follow logs
			 *  operator: also restart, undo and pause rollouts, label and cordon hosts, delete pods
			 *  admin: also everything else: apply, exec, Secrets, delete hosts

			Any host that is a door answers for the whole fleet. Each --server names one, by an address in that host's certificate. The default is
			the doors whose certificates were made in --dir, with port 9746. kubectl uses the first. picket fails over to the others, and to doors
			that are added later.

			With --browser it makes a certificate that browsers import, for the dashboard that a host serves. --server is then the address of that.`),
		Example: templates.Examples(`
			# A kubeconfig for ana, who may do everything, and how she uses it
			picket pki user ana --role=admin --dir=fleet --out=ana.kubeconfig
			kubectl --kubeconfig=ana.kubeconfig get pods -o wide

			# One for a dashboard, for 30 days
			picket pki user dashboard --role=viewer --server=host-01.lan:9746 --validity=720h --dir=fleet --out=dashboard.kubeconfig

			# A certificate for the browser of ana
			picket pki user ana --role=viewer --browser --server=host-01.example.com:9748 --dir=fleet --out=ana.p12`),
		Args: exactlyOneName, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(_ *cobra.Command, args []string) error {
			user := pki.User{Name: args[0], Validity: to.validity, Browser: browser}
			if browser && to.out == "-" {
				return errors.New("--out: browsers import a file: give it a name, such as " + user.Name + ".p12")
			}
			var err error
			if user.Role, err = pki.ParseRole(role); err != nil {
				return fmt.Errorf("--role: %w", err)
			}
			if err := errors.Join(checkUser(user.Name), checkServers(servers, browser)); err != nil {
				return err
			}
			return pkiUser(out, to, user, role, servers, time.Now())
		},
	}
	to.addFlags(cmd)
	cmd.Flags().StringVar(&to.out, "out", "", "File for the kubeconfig, or - for stdout; with --browser the file to import.")
	cmd.Flags().StringVar(&role, "role", "", "What the user may do: viewer, operator or admin.")
	cmd.Flags().StringSliceVar(&servers, "server", nil, "Address and port of the API of a door; may be repeated. With --browser, of its dashboard.")
	cmd.Flags().BoolVar(&browser, "browser", false, "If true, make a certificate that browsers import.")
	requireFlags(cmd, "out", "role")
	// Fails only for an unknown flag.
	_ = cmd.RegisterFlagCompletionFunc("role", cobra.FixedCompletions([]string{"viewer", "operator", "admin"}, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

func pkiUser(out io.Writer, to destination, user pki.User, role string, servers []string, now time.Time) error {
	a, err := to.readAuthority()
	if err != nil {
		return err
	}
	command := userCommand(user, role, servers)
	if len(servers) == 0 {
		if servers, err = recordedDoors(to.dir, now); err != nil {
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
	if err := to.recordCertificate(a, leaf, command...); err != nil {
		return fmt.Errorf("cannot make the certificate of %s: %w", user.Name, err)
	}
	if user.Browser {
		return writeForBrowser(out, to, pair, leaf, fmt.Sprintf("%s of fleet %q, for https://%s/, expires on %s", role, a.Name(), servers[0], formatExpiry(leaf, a)))
	}
	text := pki.FleetKubeconfig(serverURLs(servers), a.TrustedPEM(), pair, a.Name(), user.Name)
	if to.out == "-" { // the next command of a pipe must get the kubeconfig only
		_, err := out.Write(text)
		return err
	}
	if err := pki.WriteSecret(to.out, text, to.force); err != nil {
		return explainExists(fmt.Errorf("cannot make the kubeconfig of %s: %w", user.Name, err))
	}
	_, err = fmt.Fprintf(out, `The kubeconfig of %s, %s of fleet %q, is %s. It talks to %s and expires on %s.
SECRET: it holds a key, and who has it is %s. Use it with picket config add FILE, picket --kubeconfig=FILE or kubectl --kubeconfig=FILE.
`, user.Name, role, a.Name(), to.out, strings.Join(servers, ", "), formatExpiry(leaf, a), user.Name)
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
func writeForBrowser(out io.Writer, to destination, pair pki.Pair, leaf *x509.Certificate, about string) error {
	user, password := leaf.Subject.CommonName, rand.Text()
	file, err := pair.PKCS12(password)
	if err == nil {
		err = pki.WriteSecret(to.out, file, to.force)
	}
	if err != nil {
		return explainExists(fmt.Errorf("cannot make the certificate of %s: %w", user, err))
	}
	_, err = fmt.Fprintf(out, `The certificate of %s, %s, is %s.
Import it into the browser of %[1]s with this password: %[4]s
SECRET: who has both is %[1]s. To withdraw it: picket pki revoke --serial=%[5]s
`, user, about, to.out, password, pki.Serial(leaf))
	return err
}

// formatExpiry returns the expiry date of a certificate, with a note if the authority expires at the same time.
func formatExpiry(leaf *x509.Certificate, a *pki.Authority) string {
	if leaf.NotAfter.Equal(a.Expiry()) {
		return formatDate(leaf.NotAfter) + ", with the authority"
	}
	return formatDate(leaf.NotAfter)
}

func formatDate(t time.Time) string { return t.UTC().Format(time.DateOnly) }
