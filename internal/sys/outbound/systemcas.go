package outbound

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"time"
)

// caBundles are the files in which distributions collect the CAs that the system trusts: Debian, Fedora and SUSE, in that order.
var caBundles = []string{"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/ca-bundle.pem"}

// bundleAtStart is the version that Go's own pool has at least. Go reads the system's CAs only once in a process.
var bundleAtStart = findCABundle()

// caBundle identifies a version of the system's bundle.
type caBundle struct {
	path     string
	size     int64
	modified time.Time
}

func findCABundle() caBundle {
	paths := caBundles
	if path := os.Getenv("SSL_CERT_FILE"); path != "" {
		paths = []string{path}
	}
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil {
			return caBundle{path, info.Size(), info.ModTime()}
		}
	}
	return caBundle{}
}

// WithSystemCAs returns a configuration that also trusts the CAs that were added to the system since the process started.
func WithSystemCAs(config *tls.Config) *tls.Config {
	bundle := findCABundle()
	if bundle == bundleAtStart || config == nil {
		return config
	}
	certificates, _ := os.ReadFile(bundle.path) // the next connection tries again
	pool := config.RootCAs                      // with the CAs of hosts.toml
	if pool != nil {
		pool = pool.Clone()
	} else {
		pool, _ = x509.SystemCertPool()
		if pool == nil {
			pool = x509.NewCertPool()
		}
	}
	pool.AppendCertsFromPEM(certificates)
	config = config.Clone()
	config.RootCAs = pool
	return config
}

// SystemCAs returns the system's bundle in PEM; nil if there is none.
func SystemCAs() []byte {
	certificates, _ := os.ReadFile(findCABundle().path) // a host need not have one
	return certificates
}
