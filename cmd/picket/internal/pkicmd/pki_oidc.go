package pkicmd

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	certutil "k8s.io/client-go/util/cert"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/pki"
)

// oidcLogin is how a client gets its ID token.
type oidcLogin struct {
	browser                 browserLogin
	tokenFile, tokenCommand string
}

// browserLogin has the settings of kubelogin.
type browserLogin struct {
	issuer, clientID, clientSecret, caFile string
	scopes                                 []string
}

func newPKIOIDC(streams genericiooptions.IOStreams) *cobra.Command {
	to := Destination{Validity: pki.DefaultValidity}
	var login oidcLogin
	var servers []string
	cmd := &cobra.Command{
		Use:                   "oidc (--issuer=URL --client-id=ID | --token-command=COMMAND | --token-file=FILE) [--server=HOST:PORT]... --dir=DIRECTORY",
		DisableFlagsInUseLine: true,
		Short:                 "Print a kubeconfig for a login with OpenID Connect",
		Long: templates.LongDesc(`
			Print a kubeconfig that logs in with an ID token. It contains no secret of a user, so all users can share it. It works with
			picket, kubectl and Helm. The doors need the issuer in oidc.issuers of their picketd.yaml.

			With --issuer, the program kubelogin gets the token in a browser. With --token-command, picket runs a shell command for each
			new token, so that an update can take longer than a token lasts. With --token-file, the clients read the token from a file,
			which another program must renew at least a minute before the token expires.`),
		Example: templates.Examples(`
			# Print the kubeconfig for people
			picket pki oidc --issuer=https://sso.example.com --client-id=picket --scope=email --dir=picket-fleet >prod.kubeconfig

			# Print the kubeconfig for a pipeline
			picket pki oidc --token-command=./ci/print-id-token --dir=picket-fleet >ci.kubeconfig`),
		Args: cli.NoArguments, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(*cobra.Command, []string) error { return printOIDCKubeconfig(streams, to, login, servers) },
	}
	requireDirectory(cmd, &to.Dir, "dir", "Directory of the fleet's CA.")
	cmd.Flags().StringVar(&login.browser.issuer, "issuer", "", "The URL of the issuer.")
	cmd.Flags().StringVar(&login.browser.clientID, "client-id", "", "The client ID, which is the audience of the tokens.")
	cmd.Flags().StringVar(&login.browser.clientSecret, "client-secret", "", "The client secret, if the issuer requires one. It is written to the kubeconfig.")
	cmd.Flags().StringVar(&login.browser.caFile, "issuer-ca-file", "", "The issuer's private CA, in PEM. Its certificates are written to the kubeconfig.")
	cmd.Flags().StringSliceVar(&login.browser.scopes, "scope", nil, "Further scopes that the rules need, such as email. Entra ID and Google refuse the scope groups.")
	cmd.Flags().StringVar(&login.tokenCommand, "token-command", "", "A shell command that prints a new token. The clients need picket and sh in PATH.")
	cmd.Flags().StringVar(&login.tokenFile, "token-file", "", "The file from which clients read the token.")
	cmd.Flags().StringSliceVar(&servers, "server", nil, "HOST:PORT of a door's API. Can be repeated. The default is the doors that --dir has issued.")
	return cmd
}

func (l oidcLogin) user() (*clientcmdapi.AuthInfo, error) {
	usesBrowser := len(l.browser.scopes) > 0 || cmp.Or(l.browser.issuer, l.browser.clientID, l.browser.clientSecret, l.browser.caFile) != ""
	usesFile, usesCommand := l.tokenFile != "", l.tokenCommand != ""
	switch {
	case usesBrowser && !usesFile && !usesCommand:
		return l.browser.user()
	case usesFile && !usesBrowser && !usesCommand:
		return &clientcmdapi.AuthInfo{TokenFile: l.tokenFile}, nil
	case usesCommand && !usesBrowser && !usesFile:
		return &clientcmdapi.AuthInfo{Exec: &clientcmdapi.ExecConfig{
			APIVersion: credentialVersion, InteractiveMode: clientcmdapi.NeverExecInteractiveMode,
			Command: "picket", Args: []string{"pki", "credential", "--", "sh", "-c", l.tokenCommand},
			InstallHint: "This kubeconfig gets its tokens with picket: install picket in PATH",
		}}, nil
	}
	return nil, errLoginFlags
}

var errLoginFlags = errors.New("pass either --issuer and --client-id, or only --token-file, or only --token-command")

func (l browserLogin) user() (*clientcmdapi.AuthInfo, error) {
	if l.issuer == "" || l.clientID == "" {
		return nil, errLoginFlags
	}
	plugin := &clientcmdapi.ExecConfig{
		APIVersion: credentialVersion, InteractiveMode: clientcmdapi.IfAvailableExecInteractiveMode,
		Command: "kubelogin", Args: []string{"get-token", "--oidc-issuer-url=" + l.issuer, "--oidc-client-id=" + l.clientID},
		InstallHint: "Install kubelogin from https://github.com/int128/kubelogin",
	}
	for _, scope := range l.scopes {
		plugin.Args = append(plugin.Args, "--oidc-extra-scope="+scope)
	}
	if l.clientSecret != "" {
		plugin.Args = append(plugin.Args, "--oidc-client-secret="+l.clientSecret)
	}
	if l.caFile != "" {
		authorities, err := readCertificates(l.caFile)
		if err != nil {
			return nil, fmt.Errorf("--issuer-ca-file: %w", err)
		}
		plugin.Args = append(plugin.Args, "--certificate-authority-data="+base64.StdEncoding.EncodeToString(authorities))
	}
	return &clientcmdapi.AuthInfo{Exec: plugin}, nil
}

// readCertificates returns only the certificates of a file, which may also have a private key.
func readCertificates(path string) ([]byte, error) {
	text, err := cli.ReadInputFile(path)
	if err != nil {
		return nil, err
	}
	certificates, err := certutil.ParseCertsPEM(text)
	if err != nil {
		return nil, fmt.Errorf("%s has no valid certificate in PEM: pass the certificate of the issuer's CA", path)
	}
	return certutil.EncodeCertificates(certificates...)
}

func printOIDCKubeconfig(streams genericiooptions.IOStreams, to Destination, login oidcLogin, servers []string) error {
	const name = "oidc"
	user, err := login.user()
	if err := errors.Join(err, checkServers(servers, false)); err != nil {
		return err
	}
	a, err := to.ReadAuthority()
	if err == nil && len(servers) == 0 {
		servers, err = recordedDoors(to.Dir, time.Now())
	}
	if err != nil {
		return err
	}
	config, err := clientcmd.Load(pki.FleetKubeconfig(serverURLs(servers), a.TrustedPEM(), pki.Pair{}, a.Name(), name))
	if err != nil {
		return err
	}
	config.AuthInfos[name] = user
	if login.browser.clientSecret != "" {
		fmt.Fprintln(streams.ErrOut, "Warning: every user of the kubeconfig can read the client secret. Use the client only for picket, and allow it no grant without a user.")
	}
	text, err := clientcmd.Write(*config)
	if err == nil {
		_, err = streams.Out.Write(text)
	}
	return err
}
