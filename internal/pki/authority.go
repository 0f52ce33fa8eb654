package pki

import (
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/picketd/picket/internal/sys/file"
)

const (
	authorityValidity = 20 * 365 * 24 * time.Hour
	// clockSkew is how far the clock of a host that verifies a new certificate may be behind.
	clockSkew = time.Hour
	// authoritySkew is clockSkew for the authority. It is larger because the clock may be set back after a first start, and the authority,
	// unlike a host certificate, cannot be reissued.
	authoritySkew = 365 * 24 * time.Hour
)

// Authority signs the certificates of one fleet.
type Authority struct {
	cert *x509.Certificate
	key  ed25519.PrivateKey
	// trusted lists all authorities of the ca.crt that this one was read from, including itself.
	trusted []*x509.Certificate
}

// NewAuthority creates an authority that is valid for 20 years and named after the fleet. units are its organizational units.
func NewAuthority(cluster string, now time.Time, units ...string) (*Authority, error) {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("cannot create the CA key: %w", err)
	}
	return authorityOf(key, pkix.Name{CommonName: cluster, OrganizationalUnit: units}, now)
}

func authorityOf(key ed25519.PrivateKey, subject pkix.Name, now time.Time) (*Authority, error) {
	if subject.CommonName == "" {
		return nil, errors.New("cannot create a CA without a fleet name")
	}
	template := &x509.Certificate{
		Subject:   subject,
		NotBefore: now.Add(-authoritySkew), NotAfter: now.Add(authorityValidity),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	cert, err := signCertificate(template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("cannot create the CA certificate: %w", err)
	}
	return &Authority{cert: cert, key: key, trusted: []*x509.Certificate{cert}}, nil
}

// ReadAuthority reads ca.key and the matching authority in ca.crt. The error is fs.ErrNotExist if either file is missing.
func ReadAuthority(dir string) (*Authority, error) {
	key, err := readKey(filepath.Join(dir, FileCAKey))
	if err != nil {
		return nil, err
	}
	certs, err := readCertificates(filepath.Join(dir, FileCA))
	if err != nil {
		return nil, err
	}
	for _, cert := range certs {
		if cert.IsCA && isKeyOf(cert, key) {
			return &Authority{cert: cert, key: key, trusted: certs}, nil
		}
	}
	return nil, fmt.Errorf("%s is not the key of any CA in %s: restore the matching key and certificate", filepath.Join(dir, FileCAKey), filepath.Join(dir, FileCA))
}

// Write writes ca.key and then ca.crt, so that an interrupted Write can be completed and leaves nothing trusted.
func (a *Authority) Write(dir string) error {
	if err := writeKey(filepath.Join(dir, FileCAKey), a.key); err != nil {
		return err
	}
	return file.Replace(filepath.Join(dir, FileCA), certificatePEM(a.cert.Raw), 0o644)
}

// CertificatePEM returns the authority's own certificate.
func (a *Authority) CertificatePEM() []byte { return certificatePEM(a.cert.Raw) }

// TrustedPEM returns the content of ca.crt for hosts and users. During a rotation it contains several authorities.
func (a *Authority) TrustedPEM() []byte { return certificatePEM(rawCertificates(a.trusted)...) }

// Expiry returns when the authority, and with it every certificate that it has signed, expires.
func (a *Authority) Expiry() time.Time { return a.cert.NotAfter }

// Name returns the name of the fleet.
func (a *Authority) Name() string { return a.cert.Subject.CommonName }

// signCertificate signs a template and parses the result, so that the caller sees the same certificate as its verifiers.
func signCertificate(template, parent *x509.Certificate, public crypto.PublicKey, key ed25519.PrivateKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}
