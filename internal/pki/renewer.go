package pki

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"
)

// FileRenewKey is the key of a renewing authority, in the directory of the fleet's authority and on the hosts that renew certificates.
const FileRenewKey = "renew.key"

// GroupRenewers is the organization of renewing authorities. No host and no user is in it.
const GroupRenewers = "picket:renewers"

// RenewerValidity is the default lifetime of a renewing authority.
const RenewerValidity = 5 * 365 * 24 * time.Hour

// Annotations of every Node: the comma-separated fingerprints of the authorities in its ca.crt, and that of its certificate's issuer.
const (
	AnnotationAuthorities = "picket.io/authorities"
	AnnotationCertifiedBy = "picket.io/certified-by"
)

// Renewer is a renewing authority. It can only extend host certificates and, if it Admits, issue those of plain hosts. So its key may be
// stored on doors.
//
// It is a root in ca.crt, beside the issuing authority. As an intermediate it would be invalid: a fleet's authority has path length 0, and
// OpenSSL verifies up to a self-signed certificate. X.509 name constraints would add nothing, because the administrator signed the names.
type Renewer struct {
	cert    *x509.Certificate
	key     ed25519.PrivateKey
	trusted []*x509.Certificate // of the same ca.crt
}

func isRenewer(cert *x509.Certificate) bool {
	return slices.Contains(cert.Subject.Organization, GroupRenewers)
}

// ReadRenewer reads renew.key, and its certificate in ca.crt. The error is fs.ErrNotExist when there is no key.
func ReadRenewer(dir string) (*Renewer, error) {
	key, err := readKey(filepath.Join(dir, FileRenewKey))
	if err != nil {
		return nil, err
	}
	trusted, err := readCertificates(filepath.Join(dir, FileCA))
	if err != nil {
		return nil, err
	}
	r := findRenewer(key, trusted)
	if r == nil {
		return nil, fmt.Errorf("%s is not the renewal key of any CA in %s: copy the fleet's current %s there",
			filepath.Join(dir, FileRenewKey), filepath.Join(dir, FileCA), FileCA)
	}
	return r, nil
}

// findRenewer returns the renewing authority of a key, or nil.
func findRenewer(key ed25519.PrivateKey, trusted []*x509.Certificate) (r *Renewer) {
	for _, cert := range trusted {
		if isRenewer(cert) && isKeyOf(cert, key) && (r == nil || cert.NotAfter.After(r.cert.NotAfter)) {
			r = &Renewer{cert: cert, key: key, trusted: trusted}
		}
	}
	return r
}

// MakeRenewer creates a renewing authority in the directory of the fleet's authority: renew.key, and its certificate in ca.crt. It keeps an
// existing key, and reissues the certificate if less than a third of its lifetime is left. With replace it creates a new key, and removes
// the previous renewing authorities from ca.crt. If a previous authority admits hosts, the new one does too.
func MakeRenewer(dir string, validity time.Duration, replace bool, now time.Time) (r *Renewer, changed bool, err error) {
	return makeRenewer(dir, validity, replace, false, now)
}

func makeRenewer(dir string, validity time.Duration, replace, admits bool, now time.Time) (r *Renewer, changed bool, err error) {
	err = withDirLock(dir, func() error {
		authority, err := ReadAuthority(dir)
		if err != nil {
			return err
		}
		admits = admits || slices.ContainsFunc(authority.trusted, admitsHosts)
		template := renewerTemplate(authority.Name(), validity, admits, now)
		r, err = ReadRenewer(dir)
		if err == nil && !replace {
			if r.Admits() == admits && !nearExpiry(r.cert, now) {
				return nil
			}
			template.NotBefore = r.cert.NotBefore // hosts verify stored signatures as of the end of their certificates
		}
		path := filepath.Join(dir, FileRenewKey)
		key, err := readKey(path)
		if replace || errors.Is(err, fs.ErrNotExist) {
			// Write the key first: it is useless without a certificate, and the next call continues from there.
			_, key, err = ed25519.GenerateKey(rand.Reader)
			if err == nil {
				err = writeKey(path, key)
			}
		}
		if err != nil {
			return err
		}
		cert, err := signCertificate(template, template, key.Public(), key)
		if err != nil {
			return err
		}
		others := slices.DeleteFunc(slices.Clone(authority.trusted), func(c *x509.Certificate) bool {
			return isRenewer(c) && (replace || isKeyOf(c, key) || now.After(c.NotAfter))
		})
		r, changed = &Renewer{cert: cert, key: key, trusted: append(others, cert)}, true
		return authority.replaceTrusted(dir, r.trusted, now)
	})
	return r, changed, err
}

func renewerTemplate(fleet string, validity time.Duration, admits bool, now time.Time) *x509.Certificate {
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: fleet, Organization: []string{GroupRenewers}},
		NotBefore: now.Add(-clockSkew), NotAfter: now.Add(validity),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	if admits {
		template.ExtraExtensions = []pkix.Extension{admitsExtension()}
	}
	return template
}

// Expiry returns when the renewing authority, and with it every certificate that it has signed, expires.
func (r *Renewer) Expiry() time.Time { return r.cert.NotAfter }

// Fingerprint returns the AuthorityFingerprint of the renewing authority.
func (r *Renewer) Fingerprint() string { return AuthorityFingerprint(r.cert) }

// AuthorityFingerprint identifies an authority by the first 8 digits of what openssl x509 -fingerprint -sha256 prints.
func AuthorityFingerprint(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.Raw)
	return hex.EncodeToString(sum[:4])
}

// Trusted returns the fingerprints of the authorities in ca.crt.
func (id *Identity) Trusted() []string { return authorityFingerprints(id.authorities) }

func authorityFingerprints(certs []*x509.Certificate) (all []string) {
	for _, cert := range certs {
		all = append(all, AuthorityFingerprint(cert))
	}
	return all
}

// CertifiedBy returns the fingerprint of the authority that issued this host's original certificate.
func (id *Identity) CertifiedBy() string {
	given := id.Given()
	for _, by := range id.authorities {
		if given.CheckSignatureFrom(by) == nil {
			return AuthorityFingerprint(by)
		}
	}
	return ""
}
