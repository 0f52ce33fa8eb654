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

	"github.com/picketd/picket/internal/file"
)

// FileRenewKey is the key of a renewing authority, in the directory of the fleet's authority and on the hosts that renew certificates.
const FileRenewKey = "renew.key"

// GroupRenewers is the organization of renewing authorities. No host and no user is in it.
const GroupRenewers = "picket:renewers"

// RenewerValidity is how long a renewing authority is valid when nothing else is said.
const RenewerValidity = 5 * 365 * 24 * time.Hour

// Every Node has these annotations, with fingerprints of authorities: those in its ca.crt, with commas between them, and the one that made its
// certificate.
const (
	AnnotationAuthorities = "picket.io/authorities"
	AnnotationCertifiedBy = "picket.io/certified-by"
)

// Renewer is a renewing authority: it makes certificates of hosts valid for longer, and can do nothing else in a fleet. So its key may be
// on hosts.
//
// It is an authority of its own in ca.crt, beside the one that made the certificates. Below that one it would be invalid, for fleets'
// authorities allow none below them, and programs that use OpenSSL verify up to a certificate that signed itself. X.509's name constraints
// would add nothing: the names are those that the administrator signed.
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
	r := &Renewer{key: key, trusted: trusted}
	for _, cert := range trusted {
		if isRenewer(cert) && isKeyOf(cert, key) && (r.cert == nil || cert.NotAfter.After(r.cert.NotAfter)) {
			r.cert = cert
		}
	}
	if r.cert == nil {
		return nil, fmt.Errorf("%s is not the key of a renewing authority in %s: copy the fleet's present %s there",
			filepath.Join(dir, FileRenewKey), filepath.Join(dir, FileCA), FileCA)
	}
	return r, nil
}

// MakeRenewer makes a renewing authority in the directory of the fleet's authority: renew.key, and its certificate in ca.crt. What is there
// stays, and a certificate with less than a third of its time left is replaced by one for the same key. With replace there is a new key, and
// the renewing authorities of before are removed from ca.crt.
func MakeRenewer(dir string, validity time.Duration, replace bool, now time.Time) (r *Renewer, changed bool, err error) {
	err = withDirLock(dir, func() error {
		authority, err := ReadAuthority(dir)
		if err != nil {
			return err
		}
		r, err = ReadRenewer(dir)
		if err == nil && !replace && !nearExpiry(r.cert, now) {
			return nil
		}
		path := filepath.Join(dir, FileRenewKey)
		key, err := readKey(path)
		if replace || errors.Is(err, fs.ErrNotExist) {
			// The key comes first: without a certificate it is worth nothing, and the next call goes on from there.
			if _, key, err = ed25519.GenerateKey(rand.Reader); err == nil {
				err = writeKey(path, key)
			}
		}
		if err != nil {
			return err
		}
		cert, err := renewerCertificate(key, authority.Name(), validity, now)
		if err != nil {
			return err
		}
		others := slices.DeleteFunc(slices.Clone(authority.trusted), func(c *x509.Certificate) bool {
			return isRenewer(c) && (replace || isKeyOf(c, key) || now.After(c.NotAfter))
		})
		r, changed = &Renewer{cert: cert, key: key, trusted: append(others, cert)}, true
		return writeAuthorities(dir, r.trusted)
	})
	return r, changed, err
}

func renewerCertificate(key ed25519.PrivateKey, fleet string, validity time.Duration, now time.Time) (*x509.Certificate, error) {
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: fleet, Organization: []string{GroupRenewers}},
		NotBefore: now.Add(-clockSkew), NotAfter: now.Add(validity),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	return signCertificate(template, template, key.Public(), key)
}

func writeAuthorities(dir string, certs []*x509.Certificate) error {
	var list [][]byte
	for _, cert := range certs {
		list = append(list, cert.Raw)
	}
	return file.Replace(filepath.Join(dir, FileCA), certificatePEM(list...), 0o644)
}

// Expiry is when the renewing authority ends, and everything it has signed with it.
func (r *Renewer) Expiry() time.Time { return r.cert.NotAfter }

// Fingerprint names it, see AuthorityFingerprint.
func (r *Renewer) Fingerprint() string { return AuthorityFingerprint(r.cert) }

// AuthorityFingerprint names an authority: the first 8 digits of its certificate's SHA-256 fingerprint, as openssl x509 -fingerprint -sha256 shows
// it.
func AuthorityFingerprint(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.Raw)
	return hex.EncodeToString(sum[:4])
}

// Trusted returns the fingerprints of the authorities in ca.crt.
func (id *Identity) Trusted() []string {
	var all []string
	for _, cert := range id.authorities {
		all = append(all, AuthorityFingerprint(cert))
	}
	return all
}

// CertifiedBy returns the fingerprint of the authority that made the administrator's certificate for this host.
func (id *Identity) CertifiedBy() string {
	given := id.Given()
	for _, by := range id.authorities {
		if given.CheckSignatureFrom(by) == nil {
			return AuthorityFingerprint(by)
		}
	}
	return ""
}
