package pki

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// RenewHost returns the pair in dir if it matches what IssueHost would issue now and stays valid for at least before. Otherwise it issues a
// new pair and returns the reason.
func (a *Authority) RenewHost(dir string, h Host, before time.Duration, now time.Time) (p Pair, why string, err error) {
	why = a.replacementReason(dir, h, before, now)
	if why != "" {
		p, err = a.IssueHost(h, now)
		return p, why, err
	}
	p.Cert, err = os.ReadFile(filepath.Join(dir, FileHost))
	if err != nil {
		return p, "", err
	}
	p.Key, err = os.ReadFile(filepath.Join(dir, FileHostKey))
	return p, "", err
}

// replacementReason is stricter than renewalReason: the certificate must have no extra names or rights, and be from this authority.
func (a *Authority) replacementReason(dir string, h Host, before time.Duration, now time.Time) string {
	pair, err := readPair(filepath.Join(dir, FileHost), filepath.Join(dir, FileHostKey))
	if errors.Is(err, fs.ErrNotExist) {
		return "no certificate exists yet"
	} else if err != nil {
		return err.Error()
	}
	cert, pool := pair.Leaf, x509.NewCertPool()
	pool.AddCert(a.cert)
	if err := verifyCertificate(cert, pool, now, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth); err != nil {
		return FileHost + " " + err.Error()
	}
	is, should := NamesIn(cert), h.subjectAltNames()
	slices.Sort(is)
	slices.Sort(should)
	switch {
	case cert.Subject.CommonName != h.Node:
		return fmt.Sprintf("%s is for host %q", FileHost, cert.Subject.CommonName)
	case slices.Contains(cert.Subject.Organization, GroupDoors) != h.Door:
		return fmt.Sprintf("%s is for a host with --door=%v", FileHost, !h.Door)
	case !slices.Equal(is, should):
		return fmt.Sprintf("%s is for %s", FileHost, strings.Join(is, ", "))
	case cert.NotAfter.Sub(now) < before && cert.NotAfter.Before(a.cert.NotAfter): // a new certificate would not outlive the authority
		return fmt.Sprintf("%s expires on %s", FileHost, formatDate(cert.NotAfter))
	}
	return ""
}

// NamesIn returns the DNS names and IP addresses that a certificate is for.
func NamesIn(cert *x509.Certificate) []string {
	all := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		all = append(all, ip.String())
	}
	return all
}

// Changes lists the files that Write would change in dir.
func (k HostKit) Changes(dir string) []string {
	names := []string{}
	for _, f := range []struct {
		name string
		data []byte
	}{{FileCA, k.CA}, {FileGossipKeys, k.Gossip.text}, {FileHostKey, k.Pair.Key}, {FileHost, k.Pair.Cert}} {
		if is, err := os.ReadFile(filepath.Join(dir, f.name)); err != nil || !bytes.Equal(is, f.data) {
			names = append(names, f.name)
		}
	}
	return names
}
