package pki

import (
	"crypto/ed25519"
	"crypto/x509"
	"testing"
	"time"
)

// admittingFleet returns an administrator's directory with a renewing authority, and a host that trusts it.
func admittingFleet(t *testing.T, admits bool, now time.Time) (dir string, r *Renewer, id *Identity) {
	t.Helper()
	dir = t.TempDir()
	if _, _, err := Init(dir, "prod", now); err != nil {
		t.Fatal(err)
	}
	r, _, err := makeRenewer(dir, RenewerValidity, false, admits, now)
	if err != nil {
		t.Fatal(err)
	}
	return dir, r, trusting(t, dir)
}

func trusting(t *testing.T, dir string) *Identity {
	t.Helper()
	authorities, pool, err := readAuthorities(dir)
	if err != nil {
		t.Fatal(err)
	}
	return &Identity{Authorities: pool, authorities: authorities}
}

func acceptance(id *Identity, cert *x509.Certificate) error {
	chains, err := cert.Verify(x509.VerifyOptions{Roots: id.Authorities, CurrentTime: cert.NotAfter, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	if err != nil {
		return err
	}
	return id.Vouches(cert, chains)
}

// Whatever the key of a renewing authority signs, directly or as a renewal, hosts accept only plain hosts, and only if it admits hosts.
func TestAdmittingRenewerIssuesOnlyPlainHosts(t *testing.T) {
	then := time.Now().Add(-300 * 24 * time.Hour)
	public, _, _ := ed25519.GenerateKey(nil)
	for _, admits := range []bool{false, true} {
		_, r, id := admittingFleet(t, admits, then)
		for name, c := range map[string]struct {
			groups []string
			at     time.Time
			plain  bool
		}{
			"plain host":          {[]string{GroupHosts}, then, true},
			"ephemeral host":      {[]string{GroupHosts, GroupEphemeral}, then, true},
			"door":                {[]string{GroupHosts, GroupDoors}, then, false},
			"admin":               {[]string{string(Admin)}, then, false},
			"host and admin":      {[]string{GroupHosts, string(Admin)}, then, false},
			"no group":            {nil, then, false},
			"host from next year": {[]string{GroupHosts}, time.Now().Add(DefaultValidity), false},
		} {
			template := &x509.Certificate{}
			template.Subject.CommonName, template.Subject.Organization = "x", c.groups
			cert, err := (&Authority{cert: r.cert, key: r.key}).signLeaf(template, public, 0, c.at)
			if err != nil {
				t.Fatal(err)
			}
			certs := []*x509.Certificate{cert}
			if renewed, err := r.Renew(cert, c.at.Add(299*24*time.Hour)); err == nil {
				certs = append(certs, renewed)
			} else if c.plain {
				t.Errorf("%s is not renewed: %v", name, err)
			}
			for i, cert := range certs {
				if err := acceptance(id, cert); (err == nil) != (admits && c.plain) {
					t.Errorf("admits=%v: %s, renewed %d times: %v", admits, name, i, err)
				}
			}
		}
	}
}

func TestAllowingARenewerToAdmit(t *testing.T) {
	then, now := time.Now().Add(-300*24*time.Hour), time.Now()
	dir, r, _ := admittingFleet(t, false, then)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	a, err := ReadAuthority(dir)
	check(err)
	public, _, _ := ed25519.GenerateKey(nil)
	door, err := a.hostCertificate(Host{Node: "door", Door: true}, public, then)
	check(err)
	renewed, err := r.Renew(door, now)
	check(err)
	if _, err := r.Admit(Admission{Node: "x", Key: public}, now); err == nil {
		t.Error("it admits without the permission")
	}

	r, changed, err := MakeAdmittingRenewer(dir, RenewerValidity, false, now)
	check(err)
	id := trusting(t, dir)
	if err := acceptance(id, renewed); err != nil || !changed {
		t.Errorf("changed=%v; an earlier renewal: %v", changed, err)
	}
	check(VerifyDoor(append([]*x509.Certificate{renewed}, id.authorities...), id.Pins()))
	text, err := r.Admit(Admission{Node: "x", Key: public, Token: "01020304"}, now)
	check(err)
	joined, err := Pair{Cert: text}.Leaf()
	check(err)
	check(acceptance(id, joined))
	for range 2 {
		joined, err = r.Renew(joined, RenewalDue(joined))
		check(err)
		check(acceptance(id, joined))
	}
	if names := NamesIn(joined); len(names) != 1 || TokenOf(joined) != "01020304" {
		t.Errorf("the certificate is for %v, by token %q", names, TokenOf(joined))
	}

	r, _, err = MakeRenewer(dir, RenewerValidity, true, now)
	check(err)
	if !r.Admits() || acceptance(trusting(t, dir), joined) == nil {
		t.Error("a replacement must keep the permission, and end the certificates of the old key")
	}
}
