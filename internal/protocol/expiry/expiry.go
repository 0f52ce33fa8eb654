// Package expiry decides when users are warned of the end of a certificate, for the agent and its clients.
package expiry

import (
	"crypto/x509"
	"fmt"
	"time"
)

// Notice is how long before its end a certificate is reported.
const Notice = 31 * 24 * time.Hour

// IsNear reports whether a certificate has expired or expires soon. A short-lived certificate gets a shorter notice.
func IsNear(cert *x509.Certificate, now time.Time) bool {
	return cert.NotAfter.Sub(now) < min(Notice, cert.NotAfter.Sub(cert.NotBefore)/4)
}

// OfUser describes the end of a certificate in a kubeconfig, with the fix.
func OfUser(cert *x509.Certificate, kubeconfig string, now time.Time) string {
	what, verb := "the certificate of user "+cert.Subject.CommonName, "expires"
	if cert.IsCA {
		what = "a CA certificate in your kubeconfig"
	}
	if now.After(cert.NotAfter) {
		verb = "expired"
	}
	return fmt.Sprintf("%s %s on %s. To renew it, run with the fleet's CA directory: picket pki renew %s --dir=picket-fleet",
		what, verb, cert.NotAfter.UTC().Format(time.DateOnly), kubeconfig)
}
