package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/picketd/picket/internal/sys/file"
)

// Identity is a host's certificate and the authorities that it trusts.
type Identity struct {
	Certificate tls.Certificate // with its Leaf
	Authorities *x509.CertPool

	authorities []*x509.Certificate
	original    *tls.Certificate // the certificate that the administrator issued, if Certificate is a renewal of it
}

// ErrNotNow reports an otherwise valid certificate that has expired or is not valid yet.
var ErrNotNow = errors.New("the certificate is not valid at this time")

// ReadIdentity reads ca.crt, host.crt and host.key, and checks that they match and are valid now. An error contains the file, the cause and
// the fix; it is fs.ErrNotExist if a file is missing. With ErrNotNow the identity is returned too.
func ReadIdentity(dir string, now time.Time) (*Identity, error) {
	authorities, pool, err := readAuthorities(dir)
	if err != nil {
		return nil, err
	}
	cert, err := readPair(filepath.Join(dir, FileHost), filepath.Join(dir, FileHostKey))
	if err != nil {
		return nil, err
	}
	id := &Identity{Certificate: cert, Authorities: pool, authorities: authorities}
	err = id.validate(dir, now)
	if err != nil && !errors.Is(err, ErrNotNow) {
		return nil, err
	}
	return id, err
}

// Write writes ca.crt, host.key and host.crt to dir, for ReadIdentity. It skips files that are up to date.
func (id *Identity) Write(dir string) error {
	key, err := keyPEM(id.Certificate.PrivateKey)
	if err = errors.Join(err, os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	for _, f := range []struct {
		name string
		data []byte
	}{{FileCA, certificatePEM(id.AuthorityCertificates()...)}, {FileHostKey, key}, {FileHost, certificatePEM(id.Certificate.Certificate...)}} {
		path := filepath.Join(dir, f.name)
		if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, f.data) {
			continue
		}
		if err := file.Replace(path, f.data, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// Node returns the host's name in its certificate.
func (id *Identity) Node() string { return id.Certificate.Leaf.Subject.CommonName }

// Supersedes returns an error if this identity, read from dir, must not replace before, which may be nil. A fleet rejects a host whose
// certificate is older than one that it has already seen.
func (id *Identity) Supersedes(before *Identity, dir string) error {
	if before == nil || before.Node() != id.Node() {
		return nil
	}
	now, old := id.Given(), before.Given()
	if !bytes.Equal(now.AuthorityKeyId, old.AuthorityKeyId) || !now.NotBefore.Before(old.NotBefore) {
		return nil
	}
	return fmt.Errorf("%s is older than the certificate that was in use, so the fleet would reject it: restore the newer certificate, or issue a new one",
		filepath.Join(dir, FileHost))
}

// CertifiedNode returns the name in a host's certificate, or "" if the file cannot be read.
func CertifiedNode(path string) string {
	certs, err := readCertificates(path)
	if err != nil {
		return ""
	}
	return certs[0].Subject.CommonName
}

// Door reports whether the host may write objects and forward users' calls.
func (id *Identity) Door() bool {
	return slices.Contains(id.Certificate.Leaf.Subject.Organization, GroupDoors)
}

// AuthorityCertificates returns the trusted authorities in DER form.
func (id *Identity) AuthorityCertificates() [][]byte { return rawCertificates(id.authorities) }

// Expiry returns when the host's certificate and the last authority expire. Renewing authorities do not count.
func (id *Identity) Expiry() (host, authority time.Time) {
	for _, ca := range id.authorities {
		if ca.NotAfter.After(authority) && !isRenewer(ca) {
			authority = ca.NotAfter
		}
	}
	return id.Certificate.Leaf.NotAfter, authority
}

func readAuthorities(dir string) ([]*x509.Certificate, *x509.CertPool, error) {
	path := filepath.Join(dir, FileCA)
	certs, err := readCertificates(path)
	if err != nil {
		return nil, nil, err
	}
	pool := x509.NewCertPool()
	for _, cert := range certs {
		if !cert.IsCA {
			return nil, nil, fmt.Errorf("%s contains the certificate of %q, which is not a CA: the file must contain only the fleet's CA certificates", path, cert.Subject.CommonName)
		}
		pool.AddCert(cert)
	}
	return certs, pool, nil
}

// readPair reads a certificate, with intermediates if there are any, and its key.
func readPair(certPath, keyPath string) (tls.Certificate, error) {
	certs, err := readCertificates(certPath)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := readKey(keyPath)
	if err != nil {
		return tls.Certificate{}, err
	}
	if !isKeyOf(certs[0], key) {
		return tls.Certificate{}, fmt.Errorf("%s is not the key of %s: restore the matching key and certificate", keyPath, certPath)
	}
	return tls.Certificate{Certificate: rawCertificates(certs), PrivateKey: key, Leaf: certs[0]}, nil
}

func (id *Identity) validate(dir string, now time.Time) error {
	path := filepath.Join(dir, FileHost)
	leaf := id.Certificate.Leaf
	if !slices.Contains(leaf.Subject.Organization, GroupHosts) || leaf.Subject.CommonName == "" {
		return fmt.Errorf("%s is not a host certificate: its subject %q must have O=%s and a common name", path, leaf.Subject, GroupHosts)
	}
	if err := verifyCertificate(leaf, id.Authorities, now, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth); err != nil {
		return fmt.Errorf("%s %w", path, err)
	}
	return nil
}

// verifyCertificate verifies one certificate. The caller prefixes the error with the file name. Validity times are checked last.
func verifyCertificate(cert *x509.Certificate, pool *x509.CertPool, now time.Time, usages ...x509.ExtKeyUsage) error {
	within := now
	if now.After(cert.NotAfter) {
		within = cert.NotAfter
	} else if now.Before(cert.NotBefore) {
		within = cert.NotBefore
	}
	for _, usage := range usages {
		_, err := cert.Verify(x509.VerifyOptions{Roots: pool, CurrentTime: within, KeyUsages: []x509.ExtKeyUsage{usage}})
		var unknown x509.UnknownAuthorityError
		var invalid x509.CertificateInvalidError
		switch {
		case errors.As(err, &unknown):
			return fmt.Errorf("was signed by %q, which is not a CA in the %s next to it: the certificate belongs to another fleet, or %s is outdated", cert.Issuer.CommonName, FileCA, FileCA)
		case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
			return validityError(fmt.Sprintf("was signed by %q, whose own certificate in %s is not valid on %s: correct this host's clock, or create a new CA", cert.Issuer.CommonName, FileCA, formatDate(now)))
		case err != nil:
			return fmt.Errorf("cannot be verified: %w", err)
		}
	}
	switch {
	case within.Before(now):
		return validityError(fmt.Sprintf("expired on %s (today is %s): issue a new certificate with the fleet's ca.key", formatDate(cert.NotAfter), formatDate(now)))
	case within.After(now):
		return validityError(fmt.Sprintf("is not valid before %s (the time is now %s): correct this host's clock", cert.NotBefore.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339)))
	}
	return nil
}

// validityError is an ErrNotNow with a specific message.
type validityError string

func (e validityError) Error() string        { return string(e) }
func (e validityError) Is(target error) bool { return target == ErrNotNow }

// pathExists distinguishes a missing file from an inaccessible one.
func pathExists(path string) (bool, error) {
	_, err := os.Lstat(path)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
