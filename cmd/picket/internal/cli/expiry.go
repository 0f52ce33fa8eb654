package cli

import (
	"errors"
	"fmt"
	"time"

	certutil "k8s.io/client-go/util/cert"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/expiry"
)

// checkExpiry returns an error if the user's certificate has expired, because the error of TLS would name neither file nor fix. Before that,
// the agent warns. It cannot see the user's CA certificates, so checkExpiry warns of those.
func (c *Connection) checkExpiry(now time.Time) error {
	config, err := c.Flags.ToRawKubeConfigLoader().ClientConfig()
	if err != nil || !hasFleetRole(config.CertData) {
		return nil //nolint:nilerr // the request reports it
	}
	path := ShellJoin([]string{*c.Flags.KubeConfig})
	if leaf, err := (pki.Pair{Cert: config.CertData}).Leaf(); err == nil && now.After(leaf.NotAfter) {
		return errors.New(expiry.OfUser(leaf, path, now))
	}
	authorities, _ := certutil.ParseCertsPEM(config.CAData) // the request reports an error
	for _, ca := range authorities {
		if expiry.IsNear(ca, now) {
			fmt.Fprintln(c.warnings, "Warning:", expiry.OfUser(ca, path, now))
			break
		}
	}
	return nil
}
