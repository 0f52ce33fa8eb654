package pki

import (
	"crypto/ed25519"
	"crypto/x509"
	"slices"
	"testing"
	"time"
)

// A host accepts a change of ca.crt only from an administrator's authority that it trusts, and only once.
func TestChangesOfAuthorities(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, now := t.TempDir(), time.Now()
	old, _, err := Init(dir, "prod", now)
	must(err)
	renewer, _, err := MakeAdmittingRenewer(dir, RenewerValidity, false, now)
	must(err)
	first, err := identityWith(rawCertificates(renewer.trusted))
	must(err)
	s, err := ReadSuccession(dir, now)
	for _, step := range []func() (Succession, error){
		func() (Succession, error) { return s.Begin(now) }, func() (Succession, error) { return s.Sign() }, func() (Succession, error) { return s.Drop() },
	} {
		must(err)
		s, err = step()
	}
	must(err)
	var d Delivery
	must(d.ReadFiles(dir))
	last, err := first.afterChanges(d.Changes)
	must(err)
	if !last.TrustsOnly(d.Authorities) || len(d.Authorities) != 2 || slices.ContainsFunc(last.Trusted(), func(a string) bool { return slices.Contains(first.Trusted(), a) }) {
		t.Fatalf("the host trusts %v, after %v", last.Trusted(), first.Trusted())
	}
	if replayed, err := last.afterChanges(d.Changes[:1]); err != nil || !replayed.TrustsOnly(d.Authorities) {
		t.Errorf("a replay has an effect: %v", err)
	}

	stranger, err := NewAuthority("prod", now)
	must(err)
	for name, c := range map[string]struct {
		host *Identity
		key  ed25519.PrivateKey
	}{"a stranger": {first, stranger.key}, "the renewer": {first, renewer.key}, "a dropped authority": {last, old.key}} {
		change := AuthorityChange{From: c.host.AuthorityCertificates(), To: [][]byte{stranger.cert.Raw}, Time: now}
		change.Signature = ed25519.Sign(c.key, change.signedMessage())
		if _, err := c.host.afterChanges([]AuthorityChange{change}); err == nil {
			t.Errorf("%s changes ca.crt", name)
		}
	}

	// The new certificate is as old as the previous one, so that a deletion of the host covers both.
	public, _, _ := ed25519.GenerateKey(nil)
	text, err := renewer.Admit(Admission{Node: "a", Key: public, Ephemeral: true}, now)
	must(err)
	before, err := Pair{Cert: text}.Leaf()
	must(err)
	must(d.Certify(dir, nil, now))
	der, err := d.CertificateFor(before, now.Add(time.Hour))
	must(err)
	after, err := x509.ParseCertificate(der)
	must(err)
	must(last.verifyHost(after, now.Add(time.Hour)))
	if !Issued(after).Equal(Issued(before)) || lifetimeOf(after) != lifetimeOf(before) || after.Subject.String() != before.Subject.String() {
		t.Errorf("%s of %s became %s of %s", before.Subject, Issued(before), after.Subject, Issued(after))
	}
	if _, err := d.CertificateFor(before, now.Add(EphemeralValidity+time.Hour)); err == nil {
		t.Error("an expired certificate is replaced")
	}
}
