package pki

import (
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/picketd/picket/internal/sys/file"
)

// AdminName is the user of the certificate that FirstStart issues.
const AdminName = "admin"

// Start is the result of FirstStart.
type Start struct {
	CA    []byte // PEM
	Admin Pair   // empty if it is missing and cannot be issued
	// Made lists the files that this call created or renewed.
	Made []string
	// Stale is the reason why host.crt needs a renewal that is impossible without ca.key.
	Stale string
}

// FirstStart sets up dir for a host that was given no certificates: its own authority, a host certificate and an administrator's. It is
// idempotent and should be called daily: it creates missing files, completes a run that crashed, and renews certificates with less than a
// third of their lifetime left, and host.crt also if it lacks the node's name or addresses. Without ca.key it changes nothing. An existing
// authority is never replaced, whatever its name; it is an error if only that could repair mismatched files.
func FirstStart(dir, cluster string, host Host, now time.Time) (Start, error) {
	var s Start
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return s, fmt.Errorf("cannot create the certificate directory: %w", err)
	}
	authority, err := loadOrCreateAuthority(dir, pkix.Name{CommonName: cluster}, now, &s)
	switch {
	case err != nil:
	case authority == nil:
		err = s.inspectOnly(dir, host, now)
	default:
		authority, err = s.redate(dir, authority, now)
		if err == nil {
			err = s.ensureCertificates(dir, authority, host, now)
		}
	}
	if err == nil {
		s.CA, err = readFile(filepath.Join(dir, FileCA))
	}
	if err != nil {
		return s, fmt.Errorf("cannot prepare certificates: %w", err)
	}
	return s, nil
}

// loadOrCreateAuthority reads or creates the authority. It returns nil if ca.crt exists without ca.key. A key without a certificate is left
// from an interrupted start, and has signed nothing.
func loadOrCreateAuthority(dir string, subject pkix.Name, now time.Time, s *Start) (*Authority, error) {
	hasCert, err := pathExists(filepath.Join(dir, FileCA))
	if err != nil {
		return nil, err
	}
	hasKey, err := pathExists(filepath.Join(dir, FileCAKey))
	if err != nil {
		return nil, err
	}
	var authority *Authority
	switch {
	case hasCert && hasKey:
		return ReadAuthority(dir)
	case hasCert:
		return nil, nil
	case hasKey:
		key, err := readKey(filepath.Join(dir, FileCAKey))
		if err != nil {
			return nil, err
		}
		authority, err = authorityOf(key, subject, now)
		if err != nil {
			return nil, err
		}
	default:
		if found, err := pathExists(filepath.Join(dir, FileHost)); err != nil {
			return nil, err
		} else if found {
			return nil, fmt.Errorf("%s exists, but %s is missing: copy the fleet's %s to the same directory, or remove the host certificate", filepath.Join(dir, FileHost), FileCA, FileCA)
		}
		authority, err = NewAuthority(subject.CommonName, now, subject.OrganizationalUnit...)
		if err != nil {
			return nil, err
		}
	}
	s.Made = append(s.Made, FileCA, FileCAKey)
	return authority, authority.Write(dir)
}

// redate reissues the certificate of an authority that is not valid now, with the same key. The clock was wrong at the first start, or is
// wrong now.
func (s *Start) redate(dir string, a *Authority, now time.Time) (*Authority, error) {
	if now.After(a.cert.NotBefore.Add(clockSkew)) && now.Before(a.cert.NotAfter) {
		return a, nil
	}
	a, err := authorityOf(a.key, a.cert.Subject, now)
	if err != nil {
		return nil, err
	}
	s.Made = append(s.Made, FileCA)
	return a, a.Write(dir)
}

// inspectOnly checks the existing certificates without changing them, because the authority's key is elsewhere.
func (s *Start) inspectOnly(dir string, host Host, now time.Time) error {
	id, err := ReadIdentity(dir, now)
	if err != nil && !errors.Is(err, ErrNotNow) {
		return err
	}
	s.Stale = renewalReason(id.Certificate.Leaf, id.Authorities, host, now)
	certPath, keyPath := filepath.Join(dir, FileAdmin), filepath.Join(dir, FileAdminKey)
	if _, err := readPair(certPath, keyPath); err == nil {
		return s.readAdmin(certPath, keyPath)
	}
	return nil
}

// ensureCertificates issues or renews the host's and the administrator's certificates as needed.
func (s *Start) ensureCertificates(dir string, a *Authority, host Host, now time.Time) error {
	pool := x509.NewCertPool()
	pool.AddCert(a.cert)
	err := s.ensurePair(dir, FileHost, FileHostKey,
		func(cert *x509.Certificate) bool { return renewalReason(cert, pool, host, now) == "" },
		func(public crypto.PublicKey) (*x509.Certificate, error) { return a.hostCertificate(host, public, now) })
	if err != nil {
		return err
	}
	user := User{Name: AdminName, Role: Admin}
	err = s.ensurePair(dir, FileAdmin, FileAdminKey,
		func(cert *x509.Certificate) bool {
			return verifyCertificate(cert, pool, now, x509.ExtKeyUsageClientAuth) == nil && !nearExpiry(cert, now)
		},
		func(public crypto.PublicKey) (*x509.Certificate, error) { return a.userCertificate(user, public, now) })
	if err != nil {
		return err
	}
	return s.readAdmin(filepath.Join(dir, FileAdmin), filepath.Join(dir, FileAdminKey))
}

func (s *Start) readAdmin(certPath, keyPath string) (err error) {
	s.Admin.Cert, err = readFile(certPath)
	if err != nil {
		return err
	}
	s.Admin.Key, err = readFile(keyPath)
	return err
}

// ensurePair keeps a valid pair, renews the certificate of a valid key, or creates both. The key is written first: a crash in between
// leaves a mismatched pair, which the next call repairs.
func (s *Start) ensurePair(dir, certFile, keyFile string, good func(*x509.Certificate) bool, certificate func(crypto.PublicKey) (*x509.Certificate, error)) error {
	certPath, keyPath := filepath.Join(dir, certFile), filepath.Join(dir, keyFile)
	if pair, err := readPair(certPath, keyPath); err == nil && good(pair.Leaf) {
		return nil
	}
	if key, err := readKey(keyPath); err == nil {
		cert, err := certificate(key.Public())
		if err != nil {
			return err
		}
		s.Made = append(s.Made, certFile)
		return file.Replace(certPath, certificatePEM(cert.Raw), 0o644)
	}
	fresh, err := issuePair(false, certificate)
	if err != nil {
		return err
	}
	s.Made = append(s.Made, certFile, keyFile)
	return WritePair(certPath, keyPath, fresh)
}

// renewalReason returns why a host's certificate must be renewed, or "".
func renewalReason(cert *x509.Certificate, pool *x509.CertPool, host Host, now time.Time) string {
	if err := verifyCertificate(cert, pool, now, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth); err != nil {
		return FileHost + " " + err.Error()
	}
	if cert.Subject.CommonName != host.Node {
		return fmt.Sprintf("%s is for node %q, but this node is %q", FileHost, cert.Subject.CommonName, host.Node)
	}
	if missing := host.missing(cert); len(missing) > 0 {
		return fmt.Sprintf("%s is not valid for %s", FileHost, strings.Join(missing, ", "))
	}
	if nearExpiry(cert, now) {
		return fmt.Sprintf("%s expires on %s", FileHost, formatDate(cert.NotAfter))
	}
	return ""
}

func nearExpiry(cert *x509.Certificate, now time.Time) bool {
	return cert.NotAfter.Sub(now) < cert.NotAfter.Sub(cert.NotBefore)/3
}
