package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"software.sslmate.com/src/go-pkcs12"

	"github.com/picketd/picket/internal/protocol/instant"
)

// DefaultValidity is the default lifetime of host and user certificates.
const DefaultValidity = 365 * 24 * time.Hour

// Host describes the subject of a host's certificate.
type Host struct {
	Node string // its name in the fleet
	// Addresses are the IPs and DNS names under which it is reached. The node's name and the loopback names are always added.
	Addresses []string
	// Door hosts may write objects and forward users' calls.
	Door     bool
	Validity time.Duration // 0: DefaultValidity
	// Ephemeral plain hosts are forgotten when they are gone. Doors ignore it.
	Ephemeral bool
}

// User describes the subject of a user's certificate.
type User struct {
	Name     string // recorded as the author of the user's writes
	Role     Role
	Validity time.Duration // 0: DefaultValidity
	Browser  bool          // use a key type that browsers accept: ECDSA P-256
}

// Pair is a certificate and its key, both PEM.
type Pair struct {
	Cert []byte
	Key  []byte
}

// Leaf parses the certificate.
func (p Pair) Leaf() (*x509.Certificate, error) {
	block, _ := pem.Decode(p.Cert)
	if block == nil || block.Type != blockCertificate {
		return nil, errors.New("no certificate found")
	}
	return x509.ParseCertificate(block.Bytes)
}

// PKCS12 returns the pair as a file that browsers import with a password.
func (p Pair) PKCS12(password string) ([]byte, error) {
	pair, err := tls.X509KeyPair(p.Cert, p.Key)
	if err != nil {
		return nil, err
	}
	return pkcs12.LegacyDES.Encode(pair.PrivateKey, pair.Leaf, nil, password) // every system reads this form
}

// IssueHost creates a host's key and certificate.
func (a *Authority) IssueHost(h Host, now time.Time) (Pair, error) {
	return issuePair(false, func(public crypto.PublicKey) (*x509.Certificate, error) { return a.hostCertificate(h, public, now) })
}

// IssueUser creates a user's key and certificate.
func (a *Authority) IssueUser(u User, now time.Time) (Pair, error) {
	return issuePair(u.Browser, func(public crypto.PublicKey) (*x509.Certificate, error) { return a.userCertificate(u, public, now) })
}

func issuePair(browser bool, certificate func(crypto.PublicKey) (*x509.Certificate, error)) (Pair, error) {
	key, err := newKey(browser)
	if err != nil {
		return Pair{}, fmt.Errorf("cannot create a key: %w", err)
	}
	cert, err := certificate(key.Public())
	if err != nil {
		return Pair{}, err
	}
	encoded, err := keyPEM(key)
	return Pair{Cert: certificatePEM(cert.Raw), Key: encoded}, err
}

func newKey(browser bool) (crypto.Signer, error) {
	if browser {
		return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	}
	_, key, err := ed25519.GenerateKey(rand.Reader)
	return key, err
}

func (a *Authority) hostCertificate(h Host, public crypto.PublicKey, now time.Time) (*x509.Certificate, error) {
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: h.Node, Organization: []string{GroupHosts}},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if h.Door {
		template.Subject.Organization = append(template.Subject.Organization, GroupDoors)
	} else if h.Ephemeral {
		template.Subject.Organization = append(template.Subject.Organization, GroupEphemeral)
	}
	for _, address := range h.subjectAltNames() {
		if ip, err := netip.ParseAddr(address); err == nil {
			template.IPAddresses = append(template.IPAddresses, ip.AsSlice())
		} else {
			template.DNSNames = append(template.DNSNames, address)
		}
	}
	return a.signLeaf(template, public, h.Validity, now)
}

func (a *Authority) userCertificate(u User, public crypto.PublicKey, now time.Time) (*x509.Certificate, error) {
	if !slices.Contains([]Role{Viewer, Operator, Admin}, u.Role) {
		return nil, fmt.Errorf("cannot create a certificate for user %q: unknown role %q", u.Name, u.Role)
	}
	return a.signLeaf(&x509.Certificate{
		Subject:     pkix.Name{CommonName: u.Name, Organization: []string{string(u.Role)}},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, public, u.Validity, now)
}

// signLeaf completes a template and signs it. No certificate outlives its authority.
func (a *Authority) signLeaf(template *x509.Certificate, public crypto.PublicKey, validity time.Duration, now time.Time) (*x509.Certificate, error) {
	name := template.Subject.CommonName
	if name == "" {
		return nil, errors.New("cannot create a certificate without a name")
	}
	if now.After(a.cert.NotAfter) {
		return nil, fmt.Errorf("cannot create a certificate for %s: the CA expired on %s", name, formatDate(a.cert.NotAfter))
	}
	if validity <= 0 {
		validity = DefaultValidity
	}
	template.NotBefore, template.NotAfter = now.Add(-clockSkew), now.Add(validity)
	template.NotAfter = instant.Min(template.NotAfter, a.cert.NotAfter)
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.BasicConstraintsValid = true
	cert, err := signCertificate(template, a.cert, public, a.key)
	if err != nil {
		return nil, fmt.Errorf("cannot create a certificate for %s: %w", name, err)
	}
	return cert, nil
}

// subjectAltNames returns the distinct names and addresses for the certificate in canonical form, without wildcard addresses.
func (h Host) subjectAltNames() []string {
	var names []string
	for _, address := range slices.Concat([]string{h.Node, "localhost", "127.0.0.1", "::1"}, h.Addresses) {
		if ip, err := netip.ParseAddr(address); err == nil {
			if ip.IsUnspecified() {
				continue
			}
			address = ip.Unmap().WithZone("").String()
		}
		if address != "" && !slices.Contains(names, address) {
			names = append(names, address)
		}
	}
	return names
}

// missing are the names that a certificate does not have.
func (h Host) missing(cert *x509.Certificate) []string {
	return slices.DeleteFunc(h.subjectAltNames(), func(name string) bool { return cert.VerifyHostname(name) == nil })
}

func formatDate(t time.Time) string { return t.UTC().Format(time.DateOnly) }
