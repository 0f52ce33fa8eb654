package pki

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"math/big"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/internal/file"
)

// A renewed certificate is the administrator's one with another serial number, issuer and time. What these were, and the
// administrator's signature, are in its comment. Who checks a renewed certificate puts them back and checks that signature: so the key
// of a renewing authority makes certificates valid for longer, and can change neither the key nor the names nor the rights in them. It
// never counts for users.
//
// For everything that goes by the age of a certificate (the newest counts, a deletion refuses those that are not newer), a renewed one is
// as old as the administrator's. So it takes no deleted host back.

const commentPrefix = "renewed by picket:"

var (
	oidComment      = asn1.ObjectIdentifier{2, 16, 840, 1, 113730, 1, 13} // the one standard extension for any text; openssl shows it
	oidAuthorityKey = asn1.ObjectIdentifier{2, 5, 29, 35}
)

// toBeSigned is the signed part of a certificate (RFC 5280, 4.1).
type toBeSigned struct {
	Version    int `asn1:"optional,explicit,default:0,tag:0"`
	Serial     *big.Int
	Algorithm  asn1.RawValue
	Issuer     asn1.RawValue
	Validity   validity
	Subject    asn1.RawValue
	PublicKey  asn1.RawValue
	Extensions []pkix.Extension `asn1:"optional,explicit,tag:3"`
}

type validity struct{ NotBefore, NotAfter time.Time }

// origin is what a renewed certificate keeps of the administrator's.
type origin struct {
	serial    *big.Int
	validity  validity
	signature []byte
}

func (o origin) String() string {
	return fmt.Sprintf("%s serial %x, valid %s to %s, signature %s", commentPrefix, o.serial,
		o.validity.NotBefore.UTC().Format(time.RFC3339), o.validity.NotAfter.UTC().Format(time.RFC3339), base64.StdEncoding.EncodeToString(o.signature))
}

// originOf reads the comment. ok is false for certificates that are not renewed.
func originOf(cert *x509.Certificate) (o origin, ok bool) {
	i := slices.IndexFunc(cert.Extensions, func(e pkix.Extension) bool { return e.Id.Equal(oidComment) })
	if i < 0 {
		return o, false
	}
	var text, from, to string
	if rest, err := asn1.UnmarshalWithParams(cert.Extensions[i].Value, &text, "ia5"); err != nil || len(rest) > 0 {
		return o, false
	}
	text, ok = strings.CutPrefix(text, commentPrefix)
	if !ok {
		return o, false
	}
	o.serial = new(big.Int)
	var signature string
	if _, err := fmt.Sscanf(text, " serial %x, valid %s to %s signature %s", o.serial, &from, &to, &signature); err != nil {
		return o, false
	}
	var errs [3]error
	o.validity.NotBefore, errs[0] = time.Parse(time.RFC3339, from)
	o.validity.NotAfter, errs[1] = time.Parse(time.RFC3339, strings.TrimSuffix(to, ","))
	o.signature, errs[2] = base64.StdEncoding.DecodeString(signature)
	return o, errors.Join(errs[:]...) == nil
}

// Issued is when the administrator made a host's certificate: the start of its validity, or of the one that it renews.
func Issued(cert *x509.Certificate) time.Time {
	if o, ok := originOf(cert); ok {
		return o.validity.NotBefore
	}
	return cert.NotBefore
}

// restoreOriginal returns the administrator's certificate that a renewed one stands for.
func restoreOriginal(cert *x509.Certificate, authorities []*x509.Certificate) (*x509.Certificate, error) {
	o, ok := originOf(cert)
	if !ok {
		return nil, fmt.Errorf("the certificate of %q was signed by a renewing authority, and renews none of the administrator's", cert.Subject.CommonName)
	}
	for _, by := range authorities {
		if isRenewer(by) {
			continue
		}
		restored, err := reissueCertificate(cert, by, o.serial, o.validity, nil, func([]byte) []byte { return o.signature })
		if err != nil || restored.CheckSignatureFrom(by) != nil {
			continue
		}
		switch {
		case !slices.Contains(restored.Subject.Organization, GroupHosts):
			return nil, fmt.Errorf("the certificate of %q is renewed, and no host's", cert.Subject.CommonName)
		case cert.NotAfter.After(by.NotAfter):
			return nil, fmt.Errorf("the certificate of %q is renewed for longer than its authority is valid", cert.Subject.CommonName)
		}
		return restored, nil
	}
	return nil, fmt.Errorf("the certificate of %q is renewed, and the one that the administrator made is of no authority in %s", cert.Subject.CommonName, FileCA)
}

// reissueCertificate makes a certificate that differs from another in its serial number, issuer, time and comment only.
func reissueCertificate(cert, by *x509.Certificate, serial *big.Int, v validity, comment []pkix.Extension, signature func(signed []byte) []byte) (*x509.Certificate, error) {
	var t toBeSigned
	if _, err := asn1.Unmarshal(cert.RawTBSCertificate, &t); err != nil {
		return nil, err
	}
	authorityKey, err := asn1.Marshal(struct {
		ID []byte `asn1:"tag:0"`
	}{by.SubjectKeyId})
	if err != nil {
		return nil, err
	}
	t.Serial, t.Validity, t.Issuer = serial, validity{v.NotBefore.UTC(), v.NotAfter.UTC()}, asn1.RawValue{FullBytes: by.RawSubject}
	t.Extensions = slices.DeleteFunc(t.Extensions, func(e pkix.Extension) bool { return e.Id.Equal(oidComment) })
	for i, e := range t.Extensions {
		if e.Id.Equal(oidAuthorityKey) {
			t.Extensions[i].Value = authorityKey
		}
	}
	t.Extensions = append(t.Extensions, comment...)
	signed, err := asn1.Marshal(t)
	if err != nil {
		return nil, err
	}
	der, err := asn1.Marshal(struct {
		Signed    asn1.RawValue
		Algorithm asn1.RawValue
		Signature asn1.BitString
	}{asn1.RawValue{FullBytes: signed}, t.Algorithm, asn1.BitString{Bytes: signature(signed), BitLength: 8 * ed25519.SignatureSize}})
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

// Renew makes the certificate of a host valid for as long as the administrator made it, from now on. It may be renewed already.
func (r *Renewer) Renew(cert *x509.Certificate, now time.Time) (*x509.Certificate, error) {
	given := cert
	if _, renewed := originOf(cert); renewed {
		var err error
		if given, err = restoreOriginal(cert, r.trusted); err != nil {
			return nil, err
		}
	}
	if !slices.Contains(given.Subject.Organization, GroupHosts) {
		return nil, fmt.Errorf("%q is no host: only certificates of hosts are renewed", given.Subject.CommonName)
	}
	v := validity{now.Add(-clockSkew), now.Add(lifetimeOf(given) - clockSkew)}
	for _, by := range r.trusted {
		if (by.Equal(r.cert) || given.CheckSignatureFrom(by) == nil) && v.NotAfter.After(by.NotAfter) {
			v.NotAfter = by.NotAfter
		}
	}
	switch {
	case now.After(cert.NotAfter):
		return nil, fmt.Errorf("the certificate of %q expired on %s: it can only be replaced, by one that is made with %s", cert.Subject.CommonName, formatDate(cert.NotAfter), FileCAKey)
	case now.Before(cert.NotBefore.Add(lifetimeOf(cert) / 2)):
		return nil, fmt.Errorf("the certificate of %q is too new to be renewed: it is valid until %s", cert.Subject.CommonName, formatDate(cert.NotAfter))
	case !v.NotAfter.After(cert.NotAfter):
		return nil, fmt.Errorf("an authority in %s ends on %s: renewing would not make the certificate of %q valid for longer", FileCA, formatDate(v.NotAfter), cert.Subject.CommonName)
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, err
	}
	comment, err := asn1.MarshalWithParams(origin{given.SerialNumber, validity{given.NotBefore, given.NotAfter}, given.Signature}.String(), "ia5")
	if err != nil {
		return nil, err
	}
	return reissueCertificate(given, r.cert, serial, v, []pkix.Extension{{Id: oidComment, Value: comment}}, func(signed []byte) []byte { return ed25519.Sign(r.key, signed) })
}

func lifetimeOf(cert *x509.Certificate) time.Duration { return cert.NotAfter.Sub(cert.NotBefore) }

// RenewalDue returns when a host asks for the renewal of its certificate: when two thirds of its life are over, or up to a sixth later, so that
// the hosts of a fleet that was made on one day do not ask on one day.
func RenewalDue(cert *x509.Certificate) time.Time {
	sum := sha256.Sum256(cert.Raw)
	part := float64(binary.BigEndian.Uint32(sum[:])) / (1 << 32)
	life := lifetimeOf(cert)
	return cert.NotBefore.Add(life*2/3 + time.Duration(part*float64(life/6)))
}

// Vouches returns an error if no authority of the administrator stands behind a certificate, which was verified with Authorities: a
// renewing authority alone is not enough.
func (id *Identity) Vouches(cert *x509.Certificate, chains [][]*x509.Certificate) error {
	for _, chain := range chains {
		if !isRenewer(chain[len(chain)-1]) {
			return nil
		}
	}
	_, err := restoreOriginal(cert, id.authorities)
	return err
}

// Given is the certificate that the administrator made for this host. The present one may renew it.
func (id *Identity) Given() *x509.Certificate {
	if given, err := restoreOriginal(id.Certificate.Leaf, id.authorities); err == nil {
		return given
	}
	return id.Certificate.Leaf
}

// ReadRenewedIdentity is ReadIdentity for a host whose certificate the fleet renews: it uses the renewed one in a file as long as that renews
// the very host.crt in dir. A file that is missing, or not good for it, changes nothing.
func ReadRenewedIdentity(dir, renewed string, now time.Time) (*Identity, error) {
	id, _, err := readRenewed(dir, renewed, now)
	return id, err
}

// readRenewed is ReadRenewedIdentity. early reports whether only the time keeps it from using the renewed certificate.
func readRenewed(dir, renewed string, now time.Time) (id *Identity, early bool, err error) {
	id, err = ReadIdentity(dir, now)
	if id == nil {
		return nil, false, err
	}
	certs, unread := readCertificates(renewed)
	if unread != nil {
		return id, false, err
	}
	if refused := id.CanRenew(certs[0], now); refused != nil {
		return id, errors.Is(refused, ErrNotNow), err
	}
	next := *id
	next.Certificate = tls.Certificate{Certificate: [][]byte{certs[0].Raw}, PrivateKey: id.Certificate.PrivateKey, Leaf: certs[0]}
	next.original = &id.Certificate
	return &next, false, nil
}

// CanRenew returns an error unless a certificate renews this host's, and is valid now, and for longer.
func (id *Identity) CanRenew(renewed *x509.Certificate, now time.Time) error {
	given, err := restoreOriginal(renewed, id.authorities)
	switch {
	case err != nil:
		return err
	case !given.Equal(id.Given()):
		return fmt.Errorf("it does not renew %s, which was made on %s", FileHost, formatDate(id.Given().NotBefore))
	case !renewed.NotAfter.After(id.Certificate.Leaf.NotAfter):
		return fmt.Errorf("it expires on %s, no later than the present one", formatDate(renewed.NotAfter))
	}
	return verifyCertificate(renewed, id.Authorities, now, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)
}

// KeepRenewed writes a renewed certificate for ReadRenewedIdentity.
func KeepRenewed(path string, cert *x509.Certificate) error {
	text := certificatePEM(cert.Raw)
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, text) {
		return nil
	}
	return file.Replace(path, text, 0o600)
}

// servingCertificate is the certificate for the clients of this host: the administrator's until it ends, because a user's kubeconfig may be older than the
// renewing authority.
func (id *Identity) servingCertificate(now time.Time) *tls.Certificate {
	if id.original != nil && now.Before(id.original.Leaf.NotAfter) {
		return id.original
	}
	return &id.Certificate
}
