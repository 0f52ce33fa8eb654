package pki

import (
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A renewing authority may be allowed to admit hosts: to issue the certificates of plain hosts that join with a token. Hosts accept no door
// and no user from it. The permission is a comment in its certificate and not a part of its subject, so that granting it to an existing
// authority keeps the renewed certificates valid.

const (
	// GroupEphemeral is the additional organization of plain hosts that are forgotten when they are gone.
	GroupEphemeral = "picket:ephemeral"
	// EphemeralValidity is the lifetime of their certificates.
	EphemeralValidity = 7 * 24 * time.Hour
	// JoinServerName is the TLS server name of a host that joins. The server then appends its authorities to its certificate.
	JoinServerName = "join.picket.invalid"

	admitsComment = "picket: admits plain hosts"
	// tokenMark is the prefix of the organizational unit of an admitted host; the ID of its token follows.
	tokenMark = "picket:token-"
)

func admitsExtension() pkix.Extension {
	value, _ := asn1.MarshalWithParams(admitsComment, "ia5") // never fails for ASCII
	return pkix.Extension{Id: oidComment, Value: value}
}

func admitsHosts(authority *x509.Certificate) bool {
	mark := admitsExtension()
	return isRenewer(authority) && slices.ContainsFunc(authority.Extensions, func(e pkix.Extension) bool {
		return e.Id.Equal(mark.Id) && slices.Equal(e.Value, mark.Value)
	})
}

// mayIssue reports whether an authority may be the first to sign a certificate.
func mayIssue(authority, cert *x509.Certificate) bool {
	if !isRenewer(authority) {
		return true
	}
	groups := cert.Subject.Organization
	return admitsHosts(authority) && !cert.IsCA && slices.Contains(groups, GroupHosts) &&
		!slices.ContainsFunc(groups, func(group string) bool { return group != GroupHosts && group != GroupEphemeral })
}

// MakeAdmittingRenewer is MakeRenewer for an authority that may also admit plain hosts. An existing authority keeps its key.
func MakeAdmittingRenewer(dir string, validity time.Duration, replace bool, now time.Time) (r *Renewer, changed bool, err error) {
	return makeRenewer(dir, validity, replace, true, now)
}

// Admits reports whether the authority may issue the certificates of plain hosts.
func (r *Renewer) Admits() bool { return admitsHosts(r.cert) }

// KeyPEM returns the content of renew.key.
func (r *Renewer) KeyPEM() ([]byte, error) { return keyPEM(r.key) }

// Admission describes a plain host that joins with a token.
type Admission struct {
	Node      string
	Key       ed25519.PublicKey
	Token     string // the token's ID
	Ephemeral bool
	// Replaces is when the previous certificate of this name was issued (see Issued), or zero. The new certificate is newer.
	Replaces time.Time
}

// Validity returns the lifetime of the host's certificate.
func (a Admission) Validity() time.Duration {
	if a.Ephemeral {
		return EphemeralValidity
	}
	return DefaultValidity
}

// Admit issues the certificate (PEM) of a plain host. It is valid for the host's name only, so that the host cannot pose as another to users.
func (r *Renewer) Admit(a Admission, now time.Time) ([]byte, error) {
	if !r.Admits() {
		return nil, fmt.Errorf("CA %s may only renew certificates", r.Fingerprint())
	}
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: a.Node, Organization: []string{GroupHosts}, OrganizationalUnit: []string{tokenMark + a.Token}},
		DNSNames:    []string{a.Node},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if a.Ephemeral {
		template.Subject.Organization = append(template.Subject.Organization, GroupEphemeral)
	}
	for _, earliest := range []time.Time{a.Replaces.Add(time.Second), r.cert.NotBefore} {
		if now.Add(-clockSkew).Before(earliest) {
			now = earliest.Add(clockSkew)
		}
	}
	cert, err := (&Authority{cert: r.cert, key: r.key}).signLeaf(template, a.Key, a.Validity(), now)
	if err != nil {
		return nil, err
	}
	return certificatePEM(cert.Raw), nil
}

// TokenOf returns the ID of the token with which a plain host has joined, or "" if the administrator issued its certificate or cert is nil.
func TokenOf(cert *x509.Certificate) string {
	if cert == nil {
		return ""
	}
	for _, unit := range cert.Subject.OrganizationalUnit {
		if id, ok := strings.CutPrefix(unit, tokenMark); ok {
			return id
		}
	}
	return ""
}

// IssuedAt returns when a host's certificate, or its original, was signed. That is an hour after Issued.
func IssuedAt(cert *x509.Certificate) time.Time { return Issued(cert).Add(clockSkew) }

// ValidFrom returns the start of the validity of a certificate that is signed at a time.
func ValidFrom(signed time.Time) time.Time { return signed.Add(-clockSkew) }

// Admitters returns the fingerprints of the authorities in ca.crt that admit hosts.
func (id *Identity) Admitters() []string {
	return authorityFingerprints(slices.DeleteFunc(slices.Clone(id.authorities), func(c *x509.Certificate) bool { return !admitsHosts(c) }))
}

// Pin is the SHA-256 of an authority's public key. Unlike AuthorityFingerprint, it is long enough to be trusted.
type Pin [sha256.Size]byte

func pinOf(authority *x509.Certificate) Pin { return sha256.Sum256(authority.RawSubjectPublicKeyInfo) }

// MarshalText returns the pin in hexadecimal digits.
func (p Pin) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, p[:]), nil }

// UnmarshalText reads the result of MarshalText.
func (p *Pin) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(p)) {
		return fmt.Errorf("a CA pin must have %d hexadecimal digits", hex.EncodedLen(len(p)))
	}
	_, err := hex.Decode(p[:], text)
	return err
}

// Pin returns the pin of the authority.
func (a *Authority) Pin() Pin { return pinOf(a.cert) }

// Pins returns the pins of the administrator's authorities in ca.crt.
func (id *Identity) Pins() (pins []Pin) {
	for _, authority := range id.authorities {
		if !isRenewer(authority) {
			pins = append(pins, pinOf(authority))
		}
	}
	return pins
}

// AuthoritiesPEM returns the content of ca.crt.
func (id *Identity) AuthoritiesPEM() []byte { return certificatePEM(id.AuthorityCertificates()...) }

// withAuthorities returns a certificate whose chain ends with all authorities, for a client that has only their pins.
func (id *Identity) withAuthorities(cert *tls.Certificate) *tls.Certificate {
	long := *cert
	long.Certificate = slices.Concat(cert.Certificate, id.AuthorityCertificates())
	return &long
}

// VerifyDoor returns an error unless a chain that was sent for JoinServerName begins with the certificate of a door, and a pinned
// authority has signed that certificate or its original. The caller checks the validity period.
func VerifyDoor(chain []*x509.Certificate, pins []Pin) error {
	cert := chain[0]
	pinned := slices.DeleteFunc(slices.Clone(chain[1:]), func(c *x509.Certificate) bool { return !slices.Contains(pins, pinOf(c)) })
	signed := slices.ContainsFunc(pinned, func(by *x509.Certificate) bool { return cert.CheckSignatureFrom(by) == nil })
	if !signed {
		_, err := restoreOriginal(cert, pinned)
		signed = err == nil
	}
	switch groups := cert.Subject.Organization; {
	case !slices.Contains(groups, GroupHosts) || len(chain) == 1:
		return fmt.Errorf("the server %.80q is not picketd", cert.Subject.CommonName)
	case len(pinned) > 0 && !slices.Contains(groups, GroupDoors):
		return fmt.Errorf("%.80q is a plain host, not a door", cert.Subject.CommonName)
	case !signed:
		return fmt.Errorf("host %.80q belongs to another fleet (%.80q), or the fleet's CA was replaced", cert.Subject.CommonName, cert.Issuer.CommonName)
	}
	return nil
}
