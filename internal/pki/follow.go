package pki

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/sys/file"
)

// ReturnWindow is how long after the removal of an authority a host can exchange a certificate of that authority for a new one.
const ReturnWindow = 30 * 24 * time.Hour

// reissue returns a host's certificate from another authority, with the same key, names, rights and lifetime. It has the form of a renewed
// certificate, and so is as old as cert (see Issued): a host cannot keep it in reserve to return after a deletion.
func reissue(cert, by *x509.Certificate, key ed25519.PrivateKey, now time.Time) (*x509.Certificate, error) {
	original := validity{cert.NotBefore, cert.NotAfter}
	if o, ok := originOf(cert); ok {
		original = o.validity
	}
	given, err := reissueCertificate(cert, by, newSerial(), original, nil, func(signed []byte) []byte { return ed25519.Sign(key, signed) })
	if err != nil {
		return nil, err
	}
	v := validity{now.Add(-clockSkew), now.Add(lifetimeOf(given) - clockSkew)}
	v.NotAfter = instant.Min(v.NotAfter, by.NotAfter)
	return signRenewal(given, by, key, v)
}

// verifyHost returns an error unless hosts with these authorities accept a host's certificate now.
func (id *Identity) verifyHost(cert *x509.Certificate, now time.Time) error {
	chains, err := cert.Verify(x509.VerifyOptions{Roots: id.Authorities, CurrentTime: now})
	if err != nil {
		return err
	}
	return id.Vouches(cert, chains)
}

// issuerOf returns the authority that signed a certificate or its original, or nil.
func (id *Identity) issuerOf(cert *x509.Certificate) *x509.Certificate {
	if _, renewed := originOf(cert); renewed {
		var err error
		cert, err = restoreOriginal(cert, id.authorities)
		if err != nil {
			return nil
		}
	}
	for _, by := range id.authorities {
		if cert.CheckSignatureFrom(by) == nil {
			return by
		}
	}
	return nil
}

// CertificateFor returns the certificate (DER) that replaces the one with which a host is in the fleet, or nil if there is none. It returns
// an error if the host's certificate has expired, or if its authority was removed more than ReturnWindow ago.
func (d *Delivery) CertificateFor(cert *x509.Certificate, now time.Time) ([]byte, error) {
	issuer, err := d.recentIssuerOf(cert, now)
	if err != nil {
		return nil, err
	}
	if next, err := x509.ParseCertificate(d.Certificates[cert.Subject.CommonName]); err == nil && KeySum(next) == KeySum(cert) && Issued(next).Equal(Issued(cert)) {
		if next.CheckSignatureFrom(issuer) == nil {
			return nil, nil
		}
		return next.Raw, nil
	}
	r := d.renewer()
	if r == nil || !r.Admits() || !admitsHosts(issuer) || isKeyOf(issuer, r.key) {
		return nil, nil
	}
	next, err := reissue(cert, r.cert, r.key, now)
	if err != nil {
		return nil, err
	}
	return next.Raw, nil
}

// recentIssuerOf returns the issuer of a valid certificate, if it is in ca.crt or was there within ReturnWindow.
func (d *Delivery) recentIssuerOf(cert *x509.Certificate, now time.Time) (*x509.Certificate, error) {
	if now.After(cert.NotAfter) {
		return nil, fmt.Errorf("the certificate of %s expired on %s", cert.Subject.CommonName, formatDate(cert.NotAfter))
	}
	recent := [][][]byte{d.Authorities}
	for _, c := range d.Changes {
		if now.Sub(c.Time) < ReturnWindow {
			recent = append(recent, c.From)
		}
	}
	for _, authorities := range recent {
		if id, err := identityWith(authorities); err == nil && id.verifyHost(cert, now) == nil {
			if issuer := id.issuerOf(cert); issuer != nil {
				return issuer, nil
			}
		}
	}
	return nil, fmt.Errorf("the CA that issued the certificate of %s has not been in use for %d days", cert.Subject.CommonName, ReturnWindow/(24*time.Hour))
}

// renewer returns the renewing authority of RenewKey, or nil if it is not among the authorities.
func (d *Delivery) renewer() *Renewer {
	key, err := parseKey(d.RenewKey, FileRenewKey)
	if err != nil {
		return nil
	}
	id, err := identityWith(d.Authorities)
	if err != nil {
		return nil
	}
	return findRenewer(key, id.authorities)
}

// InstallRenewKey replaces renew.key in a host's directory, if the host has one and trusts the delivered one.
func (d *Delivery) InstallRenewKey(dir string) (changed bool, err error) {
	path := filepath.Join(dir, FileRenewKey)
	r := d.renewer()
	if found, err := pathExists(path); !found || r == nil {
		return false, err
	}
	trusted, err := readCertificates(filepath.Join(dir, FileCA))
	if old, _ := readKey(path); err != nil || r.key.Equal(old) || findRenewer(r.key, trusted) == nil {
		return false, err
	}
	return true, writeKey(path, r.key)
}

// Successor is a managed host's next ca.crt and host.crt.
type Successor struct {
	// Authorities (DER) and Certificate are nil if their file stays as it is.
	Authorities [][]byte
	Certificate *x509.Certificate
}

// Successor verifies changes of ca.crt and a new certificate (DER), which may be nil. With onlyIfNeeded it ignores the certificate while
// the present one stays valid. It returns an error if the host would be left without a valid certificate.
func (id *Identity) Successor(changes []AuthorityChange, certificate []byte, onlyIfNeeded bool, now time.Time) (s Successor, err error) {
	next, err := id.afterChanges(changes)
	if err != nil {
		return s, err
	}
	if !next.TrustsOnly(id.AuthorityCertificates()) {
		s.Authorities = next.AuthorityCertificates()
	}
	valid := slices.ContainsFunc([]*tls.Certificate{&id.Certificate, id.original}, func(c *tls.Certificate) bool {
		return c != nil && next.verifyHost(c.Leaf, now) == nil
	})
	if certificate == nil || (valid && onlyIfNeeded) {
		if s.Authorities != nil && !valid {
			return Successor{}, fmt.Errorf("this host's certificate is not valid under the fleet's new %s, and the door has no replacement: join again "+
				"with a new token", FileCA)
		}
		return s, nil
	}
	s.Certificate, err = x509.ParseCertificate(certificate)
	if err == nil {
		err = next.verifyHost(s.Certificate, now)
	}
	leaf := id.Certificate.Leaf
	if err == nil && (KeySum(s.Certificate) != KeySum(leaf) || !slices.Equal(s.Certificate.RawSubject, leaf.RawSubject)) {
		err = errors.New("it was issued for another host")
	}
	if err != nil {
		return Successor{}, fmt.Errorf("cannot use the new certificate: %w", err)
	}
	return s, nil
}

// TrustsOnly reports whether ca.crt has exactly these authorities (DER).
func (id *Identity) TrustsOnly(authorities [][]byte) bool {
	return sameAuthorities(id.AuthorityCertificates(), authorities)
}

// Write replaces the files in a host's directory. If it is interrupted, they may not match; picketd then keeps using its copies of the
// previous files, and asks again.
func (s Successor) Write(dir string) error {
	if s.Authorities != nil {
		if err := file.Replace(filepath.Join(dir, FileCA), certificatePEM(s.Authorities...), 0o644); err != nil {
			return err
		}
	}
	if s.Certificate == nil {
		return nil
	}
	return file.Replace(filepath.Join(dir, FileHost), certificatePEM(s.Certificate.Raw), 0o644)
}
