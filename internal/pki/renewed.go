package pki

import (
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
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/internal/sys/file"
)

// A renewed certificate is a copy of the original, which the administrator issued, with another serial number, issuer and validity. Its
// comment extension holds the original values and signature. A verifier restores them and checks that signature. So the key of a renewing
// authority can extend a certificate, but cannot change its key, names or rights. It is never accepted for users. The original of a host
// that joined with a token is from the renewing authority itself (admit.go).
//
// Wherever the age of a certificate matters (the newest wins; a deletion refuses all that are not newer), a renewed certificate is as old
// as its original. So a renewal cannot readmit a deleted host.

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

// origin holds the fields of the original certificate that a renewed certificate preserves.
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

// Issued returns when the administrator issued a host's certificate: the start of its validity, or of its original's if it is renewed.
func Issued(cert *x509.Certificate) time.Time {
	if o, ok := originOf(cert); ok {
		return o.validity.NotBefore
	}
	return cert.NotBefore
}

// restoreOriginal reconstructs and verifies the original of a renewed certificate.
func restoreOriginal(cert *x509.Certificate, authorities []*x509.Certificate) (*x509.Certificate, error) {
	o, ok := originOf(cert)
	if !ok {
		return nil, fmt.Errorf("the certificate of %q was signed with a renewal key, but is not the renewal of a certificate that an administrator issued", cert.Subject.CommonName)
	}
	for _, by := range authorities {
		if !mayIssue(by, cert) {
			continue
		}
		restored, err := reissueCertificate(cert, by, o.serial, o.validity, nil, func([]byte) []byte { return o.signature })
		if err != nil || restored.CheckSignatureFrom(by) != nil {
			continue
		}
		switch {
		case !slices.Contains(restored.Subject.Organization, GroupHosts):
			return nil, fmt.Errorf("the renewed certificate of %q is not a host certificate", cert.Subject.CommonName)
		case cert.NotAfter.After(by.NotAfter):
			return nil, fmt.Errorf("the renewed certificate of %q expires later than its CA", cert.Subject.CommonName)
		}
		return restored, nil
	}
	return nil, fmt.Errorf("the certificate of %q is a renewal, but the original was not issued by a CA in %s", cert.Subject.CommonName, FileCA)
}

// reissueCertificate returns a copy of a certificate with another serial number, issuer, validity and comment.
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

// Renew extends a host's certificate by its original lifetime, starting now. cert may itself be a renewed certificate.
func (r *Renewer) Renew(cert *x509.Certificate, now time.Time) (*x509.Certificate, error) {
	given := cert
	if _, renewed := originOf(cert); renewed {
		var err error
		given, err = restoreOriginal(cert, r.trusted)
		if err != nil {
			return nil, err
		}
	}
	if !slices.Contains(given.Subject.Organization, GroupHosts) {
		return nil, fmt.Errorf("%q is not a host: only host certificates can be renewed", given.Subject.CommonName)
	}
	v := validity{now.Add(-clockSkew), now.Add(lifetimeOf(given) - clockSkew)}
	for _, by := range r.trusted {
		if (by.Equal(r.cert) || given.CheckSignatureFrom(by) == nil) && v.NotAfter.After(by.NotAfter) {
			v.NotAfter = by.NotAfter
		}
	}
	switch {
	case now.After(cert.NotAfter):
		return nil, fmt.Errorf("the certificate of %q expired on %s and cannot be renewed: issue a new certificate with %s", cert.Subject.CommonName, formatDate(cert.NotAfter), FileCAKey)
	case now.Before(cert.NotBefore.Add(lifetimeOf(cert) / 2)):
		return nil, fmt.Errorf("the certificate of %q is too new to be renewed: it is valid until %s", cert.Subject.CommonName, formatDate(cert.NotAfter))
	case !v.NotAfter.After(cert.NotAfter):
		return nil, fmt.Errorf("a CA in %s expires on %s, so a renewal would not extend the certificate of %q", FileCA, formatDate(v.NotAfter), cert.Subject.CommonName)
	}
	return signRenewal(given, r.cert, r.key, v)
}

// signRenewal returns the renewed form of an original certificate.
func signRenewal(given, by *x509.Certificate, key ed25519.PrivateKey, v validity) (*x509.Certificate, error) {
	comment, err := asn1.MarshalWithParams(origin{given.SerialNumber, validity{given.NotBefore, given.NotAfter}, given.Signature}.String(), "ia5")
	if err != nil {
		return nil, err
	}
	return reissueCertificate(given, by, newSerial(), v, []pkix.Extension{{Id: oidComment, Value: comment}}, func(signed []byte) []byte { return ed25519.Sign(key, signed) })
}

func newSerial() *big.Int {
	serial, _ := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127)) // the reader never fails
	return serial
}

func lifetimeOf(cert *x509.Certificate) time.Duration { return cert.NotAfter.Sub(cert.NotBefore) }

// RenewalDue returns when a host requests the renewal of its certificate: after two thirds of its lifetime, plus a jitter of up to a sixth,
// so that hosts with certificates of the same day do not all ask on the same day.
func RenewalDue(cert *x509.Certificate) time.Time {
	sum := sha256.Sum256(cert.Raw)
	part := float64(binary.BigEndian.Uint32(sum[:])) / (1 << 32)
	life := lifetimeOf(cert)
	return cert.NotBefore.Add(life*2/3 + time.Duration(part*float64(life/6)))
}

// Vouches returns an error unless one of the administrator's authorities signed the certificate or its original. A renewing authority alone
// is enough only for a plain host, and only if it admits hosts. chains is the result of verifying the certificate with Authorities.
func (id *Identity) Vouches(cert *x509.Certificate, chains [][]*x509.Certificate) error {
	admitted, err := id.VerifyIssuer(cert, chains)
	// The newest certificate of a name wins, so one from the future would outrank all that the administrator issues.
	if err == nil && admitted && Issued(cert).After(time.Now()) {
		return fmt.Errorf("the certificate of %q is not valid before %s", cert.Subject.CommonName, formatDate(Issued(cert)))
	}
	return err
}

// VerifyIssuer is the part of Vouches that does not depend on the clock. admitted reports whether a renewing authority could have issued
// the certificate alone, and so have chosen its age.
func (id *Identity) VerifyIssuer(cert *x509.Certificate, chains [][]*x509.Certificate) (admitted bool, err error) {
	for _, chain := range chains {
		by := chain[len(chain)-1]
		if !isRenewer(by) {
			return false, nil
		}
		admitted = admitted || mayIssue(by, cert)
	}
	if _, renewed := originOf(cert); admitted && !renewed {
		return true, nil
	}
	_, err = restoreOriginal(cert, id.authorities)
	return admitted, err
}

// Given returns the certificate that the administrator issued for this host. The current certificate may be a renewal of it.
func (id *Identity) Given() *x509.Certificate {
	if given, err := restoreOriginal(id.Certificate.Leaf, id.authorities); err == nil {
		return given
	}
	return id.Certificate.Leaf
}

// ReadRenewedIdentity is ReadIdentity for a host whose certificate the fleet renews. It uses the certificate in the file renewed if that is
// a valid renewal of host.crt in dir, and ignores the file otherwise.
func ReadRenewedIdentity(dir, renewed string, now time.Time) (*Identity, error) {
	id, _, err := readRenewed(dir, renewed, now)
	return id, err
}

// readRenewed is ReadRenewedIdentity. early reports whether the renewed certificate is unused only because of its validity period.
func readRenewed(dir, renewed string, now time.Time) (id *Identity, early bool, err error) {
	id, err = ReadIdentity(dir, now)
	if id == nil {
		return nil, false, err
	}
	certs, _ := readCertificates(renewed) // without the file, the original is used
	for i, cert := range certs {
		refused := id.CanRenew(cert, now)
		if refused == nil {
			next := *id
			next.Certificate = tls.Certificate{Certificate: [][]byte{cert.Raw}, PrivateKey: id.Certificate.PrivateKey, Leaf: cert}
			next.original = &id.Certificate
			return &next, false, nil
		}
		early = early || (i == 0 && errors.Is(refused, ErrNotNow))
	}
	return id, early, err
}

// CanRenew returns an error unless a certificate is a renewal of this host's certificate, is valid now, and expires later.
func (id *Identity) CanRenew(renewed *x509.Certificate, now time.Time) error {
	given, err := restoreOriginal(renewed, id.authorities)
	switch {
	case err != nil:
		return err
	case !given.Equal(id.Given()):
		return fmt.Errorf("it is not a renewal of %s, which was issued on %s", FileHost, formatDate(id.Given().NotBefore))
	case !renewed.NotAfter.After(id.Certificate.Leaf.NotAfter):
		return fmt.Errorf("it expires on %s, no later than the current certificate", formatDate(renewed.NotAfter))
	}
	return verifyCertificate(renewed, id.Authorities, now, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)
}

// keptRenewals is the number of certificates in the file of KeepRenewed.
const keptRenewals = 4

// KeepRenewed writes a renewed certificate for ReadRenewedIdentity. It keeps the previous renewals after it: if the clock is ahead, only
// one of those is valid when the clock has been corrected.
func KeepRenewed(path string, cert *x509.Certificate) error {
	certs, _ := readCertificates(path) // an unreadable file is replaced
	if len(certs) > 0 && certs[0].Equal(cert) {
		return nil
	}
	certs = slices.Insert(slices.DeleteFunc(certs, cert.Equal), 0, cert)
	return file.Replace(path, certificatePEM(rawCertificates(certs[:min(len(certs), keptRenewals)])...), 0o600)
}

// servingCertificate returns the original certificate until it expires, because a user's kubeconfig may predate the renewing authority.
func (id *Identity) servingCertificate(now time.Time) *tls.Certificate {
	if id.original != nil && now.Before(id.original.Leaf.NotAfter) {
		return id.original
	}
	return &id.Certificate
}
