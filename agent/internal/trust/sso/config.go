package sso

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"

	"github.com/picketd/picket/internal/text/urltext"
)

// Issuer is an item of oidc.issuers in picketd.yaml.
type Issuer struct {
	URL      string `yaml:"url"`
	Audience string `yaml:"audience"`
	// UsernameClaim names the user; the default is sub.
	UsernameClaim string `yaml:"usernameClaim"`
	// CAFile replaces the system's CAs for requests to the issuer.
	CAFile string `yaml:"caFile"`
	Rules  []Rule `yaml:"rules"`
}

// Rule grants a role to the tokens that have all of its claims.
type Rule struct {
	Role   string            `yaml:"role"`
	Claims map[string]string `yaml:"claims"`
}

// roles are ordered from the lowest to the highest.
var roles = []string{"viewer", "operator", "admin"}

// Check returns the errors of an issuer. Each begins with the name of its field. earlier are the issuers before it.
func (i Issuer) Check(earlier []Issuer) (errs []error) {
	add := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if err := checkURL(i.URL); err != nil {
		add("url: %w", err)
	}
	if slices.ContainsFunc(earlier, func(other Issuer) bool { return other.URL == i.URL && other.Audience == i.Audience }) {
		add("url: an earlier issuer has the same url and audience: merge their rules")
	}
	if i.Audience == "" {
		add("audience: is required: set it to the client ID for which the tokens are issued")
	}
	if i.CAFile != "" && !filepath.IsAbs(i.CAFile) {
		add("caFile: %q is not an absolute path", i.CAFile)
	}
	if len(i.Rules) == 0 {
		add("rules: is required, because a token gets a role only from a rule, such as {role: viewer, claims: {groups: ops}}")
	}
	for n, r := range i.Rules {
		if !slices.Contains(roles, r.Role) {
			add("rules[%d].role: %q is not one of viewer, operator, admin", n, r.Role)
		}
		if len(r.Claims) == 0 {
			add("rules[%d].claims: is required, because the rule would match everyone who has an account at the issuer", n)
		}
		for name, value := range r.Claims {
			if value == "" {
				add("rules[%d].claims.%s: is empty: set the value that the claim must have", n, name)
			}
		}
	}
	return errs
}

// checkURL allows plain HTTP only on loopback, because whoever can replace the keys is an admin.
func checkURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.User != nil || u.Fragment != "" {
		return errors.New("must be a URL without credentials, such as https://sso.example.com")
	}
	address, _ := netip.ParseAddr(u.Hostname()) // a name is not loopback
	isLocal := address.IsLoopback() || u.Hostname() == "localhost"
	if u.Scheme == "https" || (u.Scheme == "http" && isLocal) {
		return nil
	}
	return fmt.Errorf("%s must use https", urltext.Mask(text))
}
