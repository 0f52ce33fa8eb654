package pki

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// dirNext holds the key and certificate of a fleet's next authority until the rotation is complete.
const dirNext = "next"

// Succession is the state of a rotation of the fleet's authority, according to the files in the administrator's directory. Every step
// changes one file at a time and can be repeated.
type Succession struct {
	// New is the fingerprint of the next authority, or of the only authority if no rotation is in progress.
	New string
	// Old lists the other authorities that are still trusted. It is empty if no rotation is in progress.
	Old []string
	// Signs reports whether the new authority issues the certificates.
	Signs bool

	dir string
}

// ReadSuccession completes an interrupted step and returns the state of the rotation.
func ReadSuccession(dir string, now time.Time) (s Succession, err error) {
	err = withDirLock(dir, func() error {
		begun, err := pathExists(filepath.Join(dir, dirNext))
		if err != nil {
			return err
		}
		if begun {
			if err := ensureNextAuthority(dir, now); err != nil {
				return err
			}
		}
		s, err = readSuccession(dir)
		if err == nil && len(s.Old) == 0 {
			err = removeNextDir(dir)
		}
		return err
	})
	return s, err
}

func readSuccession(dir string) (Succession, error) {
	a, err := ReadAuthority(dir)
	if err != nil {
		return Succession{}, err
	}
	s := Succession{New: a.Fingerprint(), Signs: true, dir: dir}
	if next, err := ReadAuthority(filepath.Join(dir, dirNext)); err == nil {
		s.New, s.Signs = next.Fingerprint(), next.cert.Equal(a.cert)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return s, err
	}
	for _, cert := range a.trusted {
		by := AuthorityFingerprint(cert)
		switch {
		case by == s.New || isRenewer(cert):
			continue
		case s.Signs && cert.NotBefore.After(a.cert.NotBefore):
			return s, fmt.Errorf("%s includes CA %s, which is newer than the CA of %s: to continue with the newer CA, put its %[3]s and its certificate "+
				"into %[4]s; otherwise remove it from %[1]s",
				filepath.Join(dir, FileCA), by, FileCAKey, filepath.Join(dir, dirNext))
		}
		s.Old = append(s.Old, by)
	}
	return s, nil
}

// Begin creates the next authority and adds it to ca.crt.
func (s Succession) Begin(now time.Time) (Succession, error) {
	return s.runStep(func() error {
		if len(s.Old) > 0 {
			return errors.New("another CA rotation is in progress")
		}
		if err := os.MkdirAll(filepath.Join(s.dir, dirNext), 0o700); err != nil {
			return err
		}
		return ensureNextAuthority(s.dir, now)
	})
}

// runStep runs a step of the rotation with the directory locked, and returns the state after it.
func (s Succession) runStep(step func() error) (Succession, error) {
	err := withDirLock(s.dir, func() (err error) {
		if err = step(); err == nil {
			s, err = readSuccession(s.dir)
		}
		return err
	})
	return s, err
}

// ensureNextAuthority creates the next authority if needed, records it, and adds it to ca.crt.
func ensureNextAuthority(dir string, now time.Time) error {
	a, err := ReadAuthority(dir)
	if err != nil {
		return err
	}
	next, err := loadOrCreateAuthority(filepath.Join(dir, dirNext), pkix.Name{CommonName: a.Name()}, now, &Start{})
	switch {
	case err != nil:
		return err
	case next == nil:
		return fmt.Errorf("%s has no %s: restore the key that matches its %s, or remove the directory if no host trusts that CA",
			filepath.Join(dir, dirNext), FileCAKey, FileCA)
	case next.cert.Equal(a.cert):
		return nil
	}
	issued, err := ReadIssued(dir)
	if err == nil && !slices.ContainsFunc(issued, func(i IssuedRecord) bool { return i.Kind == IssuedAuthority && i.Authority == next.Fingerprint() }) {
		err = next.Record(dir, next.cert, "") // it has signed nothing yet
	}
	if err != nil || slices.ContainsFunc(a.trusted, next.cert.Equal) {
		return err
	}
	trusted := append(slices.Clone(a.trusted), next.cert)
	if slices.ContainsFunc(a.trusted, admitsHosts) {
		renewer, err := newNextRenewer(dir, a.Name(), now)
		if err != nil {
			return err
		}
		trusted = append(trusted, renewer)
	}
	return a.replaceTrusted(dir, trusted, now)
}

// newNextRenewer creates the successor of a renewing authority that admits hosts. It is replaced together with the administrator's
// authority, because it certifies hosts on its own and its key is kept beside ca.key.
func newNextRenewer(dir, fleet string, now time.Time) (*x509.Certificate, error) {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err == nil {
		err = writeKey(filepath.Join(dir, dirNext, FileRenewKey), key)
	}
	if err != nil {
		return nil, err
	}
	template := renewerTemplate(fleet, RenewerValidity, true, now)
	return signCertificate(template, template, key.Public(), key)
}

// nextRenewer returns the renewing authority that was created with the next authority, or nil.
func (s Succession) nextRenewer() (*Renewer, error) {
	key, err := readKey(filepath.Join(s.dir, dirNext, FileRenewKey))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	trusted, err := readCertificates(filepath.Join(s.dir, FileCA))
	return findRenewer(key, trusted), err
}

// removeNextDir removes dirNext atomically: a partly removed directory would look like the start of another rotation.
func removeNextDir(dir string) error {
	next, over := filepath.Join(dir, dirNext), filepath.Join(dir, "."+dirNext+".over")
	if err := os.RemoveAll(over); err != nil {
		return err
	}
	if err := os.Rename(next, over); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(over)
}

// Sign makes the next authority issue all certificates from now on. Every host must already trust it.
func (s Succession) Sign() (Succession, error) {
	return s.runStep(func() error {
		key, err := readKey(filepath.Join(s.dir, dirNext, FileCAKey))
		if err != nil {
			return err
		}
		r, err := s.nextRenewer()
		if r != nil {
			err = writeKey(filepath.Join(s.dir, FileRenewKey), r.key)
		}
		if err != nil {
			return err
		}
		return writeKey(filepath.Join(s.dir, FileCAKey), key)
	})
}

// Drop removes the old authorities from ca.crt, and the renewing authorities that Begin has replaced. No host or user may still depend on the old ones.
func (s Succession) Drop() (Succession, error) {
	return s.runStep(func() error {
		a, err := ReadAuthority(s.dir)
		if err != nil {
			return err
		}
		if a.Fingerprint() != s.New {
			return fmt.Errorf("%s is not the key of the new CA", filepath.Join(s.dir, FileCAKey))
		}
		r, err := s.nextRenewer()
		if err != nil {
			return err
		}
		left := slices.DeleteFunc(slices.Clone(a.trusted), func(c *x509.Certificate) bool {
			return slices.Contains(s.Old, AuthorityFingerprint(c)) || (r != nil && isRenewer(c) && !isKeyOf(c, r.key))
		})
		if err := a.replaceTrusted(s.dir, left, time.Now()); err != nil {
			return err
		}
		return removeNextDir(s.dir)
	})
}

// Trusted returns the fingerprints of the authorities in the directory's ca.crt, which every host should trust.
func (s Succession) Trusted() ([]string, error) {
	certs, err := readCertificates(filepath.Join(s.dir, FileCA))
	return authorityFingerprints(certs), err
}

// Admitting returns the fingerprints of the renewing authorities that admit hosts, and of the one among them that has renew.key.
func (s Succession) Admitting() (all []string, present string, err error) {
	certs, err := readCertificates(filepath.Join(s.dir, FileCA))
	if r, err := ReadRenewer(s.dir); err == nil && r.Admits() {
		present = r.Fingerprint()
	}
	return authorityFingerprints(slices.DeleteFunc(certs, func(c *x509.Certificate) bool { return !admitsHosts(c) })), present, err
}

// Behind is a host or user that has only certificates of an old authority.
type Behind struct {
	Name     string
	NotAfter time.Time // of the last recorded certificate
	Command  string    // the command that issued it
}

// Behind returns the recorded hosts or users (IssuedHost, IssuedUser) that have a valid certificate of an old authority and none of the new
// one. A user's kubeconfig and browser certificates count separately. unknown reports that an old authority predates the record, so the
// list may be incomplete.
func (s Succession) Behind(kind string, now time.Time) (all []Behind, unknown bool, err error) {
	issued, err := ReadIssued(s.dir)
	if err != nil {
		return nil, false, err
	}
	unrecorded := slices.Clone(s.Old)
	for _, i := range issued {
		at := slices.IndexFunc(all, func(b Behind) bool { return b.Name == i.Name && isForBrowser(b.Command) == isForBrowser(i.Command) })
		switch {
		case i.Kind == IssuedAuthority:
			unrecorded = slices.DeleteFunc(unrecorded, func(old string) bool { return old == i.Authority })
		case i.Kind != kind:
		case i.Authority == s.New && at >= 0:
			all = slices.Delete(all, at, at+1)
		case !slices.Contains(s.Old, i.Authority) || now.After(i.NotAfter):
		case at >= 0:
			all[at].NotAfter, all[at].Command = i.NotAfter, i.Command
		default:
			all = append(all, Behind{i.Name, i.NotAfter, i.Command})
		}
	}
	return all, len(unrecorded) > 0, nil
}

// isForBrowser reports whether a recorded command issues a certificate for a browser.
func isForBrowser(command string) bool { return slices.Contains(strings.Fields(command), "--browser") }
