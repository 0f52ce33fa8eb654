package pki

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// renewing is a fleet whose certificates are renewed: the directory of the administrator, and that of host-01.
func renewing(t *testing.T, now time.Time) (a *Authority, r *Renewer, host string) {
	t.Helper()
	dir, host := t.TempDir(), t.TempDir()
	if _, _, err := Init(dir, "prod", now); err != nil {
		t.Fatal(err)
	}
	r, changed, err := MakeRenewer(dir, RenewerValidity, false, now)
	if err != nil || !changed {
		t.Fatal(changed, err)
	}
	if a, err = ReadAuthority(dir); err != nil {
		t.Fatal(err)
	}
	pair, err := a.IssueHost(Host{Node: "host-01", Addresses: []string{"10.0.0.1", "host-01.lan"}, Door: true}, now)
	if err != nil {
		t.Fatal(err)
	}
	if err := (HostKit{CA: a.TrustedPEM(), Pair: pair}).Write(host, false); err != nil {
		t.Fatal(err)
	}
	return a, r, host
}

func chainsOf(id *Identity, cert *x509.Certificate) ([][]*x509.Certificate, error) {
	return cert.Verify(x509.VerifyOptions{Roots: id.Authorities, CurrentTime: cert.NotAfter, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
}

// A renewed certificate is the administrator's, for longer; so is the next one.
func TestRenewedCertificate(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	_, r, dir := renewing(t, now)
	renewed := filepath.Join(t.TempDir(), "renewed.crt")
	id, err := ReadRenewedIdentity(dir, renewed, now)
	if err != nil {
		t.Fatal(err)
	}
	given := id.Certificate.Leaf
	if _, err := r.Renew(given, now.AddDate(0, 3, 0)); err == nil {
		t.Error("a certificate was renewed in its first half")
	}
	if _, err := r.Renew(given, now.AddDate(2, 0, 0)); err == nil || !strings.Contains(err.Error(), FileCAKey) {
		t.Errorf("a certificate that had ended: %v", err)
	}
	for i := range 3 {
		now = now.AddDate(0, 9, 0)
		next, err := r.Renew(id.Certificate.Leaf, now)
		if err != nil {
			t.Fatal(err)
		}
		if err := KeepRenewed(renewed, next); err != nil {
			t.Fatal(err)
		}
		if id, err = ReadRenewedIdentity(dir, renewed, now); err != nil || !id.Certificate.Leaf.Equal(next) {
			t.Fatalf("renewal %d is not used: %v", i, err)
		}
		chains, err := chainsOf(id, next)
		if err == nil {
			err = id.Vouches(next, chains)
		}
		if err != nil || !id.Given().Equal(given) || !Issued(next).Equal(given.NotBefore) {
			t.Errorf("renewal %d: %v: it stands for %v", i, err, id.Given().SerialNumber)
		}
		if got := next.NotAfter.Sub(next.NotBefore); got != lifetimeOf(given) || !next.NotBefore.Equal(now.Add(-clockSkew)) {
			t.Errorf("renewal %d is valid for %s from %s", i, got, next.NotBefore)
		}
		if string(next.RawSubject) != string(given.RawSubject) || !slices.Equal(NamesIn(next), NamesIn(given)) || next.SerialNumber.Cmp(given.SerialNumber) == 0 {
			t.Errorf("renewal %d is for %s, %v", i, next.Subject, NamesIn(next))
		}
		if len(next.Raw) > len(given.Raw)+300 { // it travels in packets of gossip
			t.Errorf("renewal %d has %d bytes, the administrator's certificate %d", i, len(next.Raw), len(given.Raw))
		}
	}
	if _, err := r.Renew(id.Certificate.Leaf, r.Expiry().Add(-time.Hour)); err == nil {
		t.Error("it was renewed to an earlier end")
	}
}

// Whoever has the key of a renewing authority, and no other, makes no certificate that hosts accept.
func TestRenewerMakesNothingElse(t *testing.T) {
	now := time.Now()
	a, r, dir := renewing(t, now)
	id, err := ReadIdentity(dir, now)
	if err != nil {
		t.Fatal(err)
	}
	later := now.AddDate(0, 9, 0)
	_, other, _ := ed25519.GenerateKey(rand.Reader)
	user, err := a.IssueUser(User{Name: "ana", Role: Admin}, now)
	if err != nil {
		t.Fatal(err)
	}
	ana, err := user.Leaf()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.Renew(ana, later); err == nil {
		t.Error("a user's certificate was renewed")
	}
	good, err := r.Renew(id.Certificate.Leaf, later)
	if err != nil {
		t.Fatal(err)
	}
	asAuthority := &Authority{cert: r.cert, key: r.key}
	signed := func(sign func() (*x509.Certificate, error)) *x509.Certificate {
		t.Helper()
		cert, err := sign()
		if err != nil {
			t.Fatal(err)
		}
		return cert
	}
	comment := func(of *x509.Certificate) pkix.Extension {
		text, err := asn1.MarshalWithParams(origin{of.SerialNumber, validity{of.NotBefore, of.NotAfter}, of.Signature}.String(), "ia5")
		if err != nil {
			t.Fatal(err)
		}
		return pkix.Extension{Id: oidComment, Value: text}
	}
	forge := func(change func(*x509.Certificate)) *x509.Certificate {
		return signed(func() (*x509.Certificate, error) {
			c := *id.Certificate.Leaf
			c.ExtraExtensions, c.NotAfter = []pkix.Extension{comment(id.Certificate.Leaf)}, later.AddDate(1, 0, 0)
			change(&c)
			return signCertificate(&c, r.cert, c.PublicKey, r.key)
		})
	}
	for name, cert := range map[string]*x509.Certificate{
		"a user": signed(func() (*x509.Certificate, error) {
			return asAuthority.userCertificate(User{Name: "eve", Role: Admin}, other.Public(), later)
		}),
		"a host": signed(func() (*x509.Certificate, error) {
			return asAuthority.hostCertificate(Host{Node: "host-01", Door: true}, other.Public(), later)
		}),
		"the authority":   r.cert,
		"another key":     forge(func(c *x509.Certificate) { c.PublicKey = other.Public() }),
		"another name":    forge(func(c *x509.Certificate) { c.RawSubject, c.Subject.CommonName = nil, "host-02" }),
		"another address": forge(func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.IPv4(10, 0, 0, 2)} }),
		"a user, extended": signed(func() (*x509.Certificate, error) {
			c := *ana
			c.NotAfter, c.ExtraExtensions = later, []pkix.Extension{comment(ana)}
			return signCertificate(&c, r.cert, c.PublicKey, r.key)
		}),
		"its own signature": signed(func() (*x509.Certificate, error) {
			return reissueCertificate(good, r.cert, good.SerialNumber, validity{good.NotBefore, good.NotAfter}, []pkix.Extension{comment(good)}, func(b []byte) []byte { return ed25519.Sign(r.key, b) })
		}),
	} {
		chains, err := chainsOf(id, cert)
		if err != nil {
			t.Errorf("%s: it must be the comment that decides, not %v", name, err)
		} else if id.Vouches(cert, chains) == nil {
			t.Errorf("%s is accepted", name)
		}
	}
	chains, err := chainsOf(id, good)
	if err == nil {
		err = id.Vouches(good, chains)
	}
	if err != nil {
		t.Errorf("a good one: %v", err)
	}
}

// Every stop in the middle leaves a directory with which the next call goes on.
func TestMakeRenewerGoesOn(t *testing.T) {
	now, dir := time.Now(), t.TempDir()
	if _, _, err := MakeRenewer(dir, time.Hour, false, now); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without an authority: %v", err)
	}
	authority, _, err := Init(dir, "prod", now)
	if err != nil {
		t.Fatal(err)
	}
	first, _, err := MakeRenewer(dir, RenewerValidity, false, now)
	if err != nil {
		t.Fatal(err)
	}
	// The key was written, ca.crt was not.
	if err := os.WriteFile(filepath.Join(dir, FileCA), authority.TrustedPEM(), 0o644); err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct {
		at                        time.Time
		replace, changed, sameKey bool
	}{
		{now, false, true, true},
		{now, false, false, true},
		{now.AddDate(4, 0, 0), false, true, true}, // it is near its end
		{now, true, true, false},
	} {
		r, changed, err := MakeRenewer(dir, RenewerValidity, step.replace, step.at)
		if err != nil || changed != step.changed || r.key.Equal(first.key) != step.sameKey {
			t.Errorf("call %d: changed %v, %v", i, changed, err)
		}
		a, err := ReadAuthority(dir)
		if err != nil || string(a.CertificatePEM()) != string(authority.CertificatePEM()) || len(a.trusted) != 2 {
			t.Errorf("call %d: %v: %d authorities", i, err, len(a.trusted))
		}
	}
}

// A fleet whose hosts were made on one day does not renew on one day.
func TestRenewalsAreSpread(t *testing.T) {
	a, err := NewAuthority("prod", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	made := time.Now()
	days := map[int]int{}
	for range 2000 {
		cert := hostCertOf(t, a, made)
		if due := RenewalDue(cert); due.Before(cert.NotBefore.Add(lifetimeOf(cert)*2/3)) || due.After(cert.NotBefore.Add(lifetimeOf(cert)*5/6)) {
			t.Fatalf("due on %s", due)
		} else {
			days[int(due.Sub(made).Hours()/24)]++
		}
	}
	for day, n := range days {
		if n > 2000/60*3 {
			t.Errorf("%d of 2000 hosts on day %d", n, day)
		}
	}
}

func hostCertOf(t *testing.T, a *Authority, now time.Time) *x509.Certificate {
	t.Helper()
	_, key, _ := ed25519.GenerateKey(rand.Reader)
	cert, err := a.hostCertificate(Host{Node: "host-01"}, key.Public(), now)
	if err != nil {
		t.Fatal(err)
	}
	return cert
}

// A host shows its users the administrator's certificate until that ends: their kubeconfigs may be older than the renewing authority.
func TestUsersSeeTheGivenCertificate(t *testing.T) {
	made := time.Now()
	a, r, dir := renewing(t, made)
	now := made.AddDate(0, 9, 0)
	renewed := filepath.Join(t.TempDir(), "renewed.crt")
	s, err := NewServing(dir, renewed, func() time.Time { return now }, nil)
	if err != nil {
		t.Fatal(err)
	}
	given := s.Identity().Certificate.Leaf
	next, err := r.Renew(given, now)
	if err == nil {
		err = KeepRenewed(renewed, next)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		at   time.Time
		want *x509.Certificate
	}{{now, given}, {made.AddDate(1, 1, 0), next}} {
		now = step.at
		config, err := s.TLSConfig().GetConfigForClient(&tls.ClientHelloInfo{})
		if err != nil {
			t.Fatal(err)
		}
		shown, err := config.GetCertificate(&tls.ClientHelloInfo{})
		if err != nil || !shown.Leaf.Equal(step.want) {
			t.Errorf("at %s: %v: valid until %s", now, err, shown.Leaf.NotAfter)
		}
		if !s.Identity().Certificate.Leaf.Equal(next) {
			t.Error("for hosts the renewed one counts")
		}
	}
	// A certificate that the administrator copies there wins, also while the renewed one is good.
	now = made.AddDate(0, 10, 0)
	pair, err := a.IssueHost(Host{Node: "host-01"}, now)
	if err == nil {
		err = (HostKit{CA: a.TrustedPEM(), Pair: pair}).Write(dir, true)
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.TLSConfig().GetConfigForClient(&tls.ClientHelloInfo{}); err != nil {
		t.Fatal(err)
	}
	if leaf, err := pair.Leaf(); err != nil || !s.Identity().Certificate.Leaf.Equal(leaf) {
		t.Errorf("the administrator's new certificate is not used: %v", err)
	}
}
