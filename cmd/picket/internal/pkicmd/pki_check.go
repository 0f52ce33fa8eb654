package pkicmd

import (
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/util/validation"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/internal/pki"
)

// socketUser is recorded as the author of requests through an agent's socket: no user may have this name.
const socketUser = "unix-socket"

// userName matches names that are unambiguous in logs and events. A certificate's name has at most 64 characters.
var userName = regexp.MustCompile(`^[a-z0-9]([a-z0-9._@+-]{0,62}[a-z0-9])?$`)

// numericName matches names that were probably meant as IP addresses.
var numericName = regexp.MustCompile(`(^|\.)[0-9]+$`)

func checkUser(name string) error {
	switch {
	case name == socketUser:
		return fmt.Errorf("the user name %q is reserved for requests through a host's Unix socket: choose another name", name)
	case !userName.MatchString(name):
		return fmt.Errorf("%s is not a valid user name: use at most 64 lowercase letters, digits and . _ @ + -, and start and end with a letter or digit", QuoteTruncated(name))
	}
	return nil
}

// CheckHost applies the agent's rules for node.name, so that no certificate is created that no agent will use.
func CheckHost(h pki.Host) error {
	switch errs := validation.IsDNS1123Subdomain(h.Node); {
	case len(errs) > 0:
		return fmt.Errorf("%s is not a valid host name: %s", QuoteTruncated(h.Node), strings.Join(errs, "; "))
	case len(h.Node) > content.LabelValueMaxLength:
		return fmt.Errorf("%s is not a valid host name: it has more than %d characters", QuoteTruncated(h.Node), content.LabelValueMaxLength)
	}
	for _, address := range h.Addresses {
		if err := checkAddress(address); err != nil {
			return fmt.Errorf("--address: %s %w", QuoteTruncated(address), err)
		}
	}
	return nil
}

// checkAddress accepts an IP address or a DNS name. Its error is the end of a sentence that begins with the address.
func checkAddress(address string) error {
	ip, err := netip.ParseAddr(address)
	switch {
	case err == nil && (ip.IsUnspecified() || ip.IsMulticast()):
		return fmt.Errorf("is not the address of a single host: use an address that other hosts can reach, such as 10.0.0.1")
	case err == nil:
		return nil
	}
	if _, _, err := net.SplitHostPort(address); err == nil {
		return fmt.Errorf("has a port: certificates contain only addresses, so omit the port")
	}
	if numericName.MatchString(address) || len(validation.IsDNS1123Subdomain(address)) > 0 {
		return fmt.Errorf("is neither an IP address nor a lowercase DNS name, such as 10.0.0.1 or host-01.lan")
	}
	return nil
}

func checkServer(server string) error {
	host, port, err := net.SplitHostPort(server)
	if err == nil {
		if n, err := strconv.ParseUint(port, 10, 16); err == nil && n > 0 && checkAddress(host) == nil {
			return nil
		}
	}
	return fmt.Errorf("--server: %s is not of the form HOST:PORT, such as 10.0.0.1:9746", QuoteTruncated(server))
}

// QuoteTruncated quotes a user's input for an error and cuts it if it is long.
func QuoteTruncated(s string) string {
	const most = 80
	if len(s) <= most {
		return strconv.Quote(s)
	}
	return fmt.Sprintf("%q... (%d characters)", s[:most], len(s))
}

// requireDirectory adds a flag that must name a directory.
func requireDirectory(cmd *cobra.Command, value *string, name, usage string) {
	cmd.Flags().StringVar(value, name, "", usage)
	requireFlags(cmd, name)
	_ = cmd.MarkFlagDirname(name) // fails only for an unknown flag
}

// requireFlags makes the command fail with a usage error if one of the flags is missing or empty. An unset variable in a script must not
// select the current directory.
func requireFlags(cmd *cobra.Command, names ...string) {
	next := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		for _, name := range names {
			if f := cmd.Flags().Lookup(name); f.Value.String() == "" || f.Value.String() == "[]" {
				return cmdutil.UsageErrorf(cmd, "--%s is required: %s", name, f.Usage)
			}
		}
		if next != nil {
			return next(cmd, args)
		}
		return nil
	}
}
