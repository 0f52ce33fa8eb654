package cluster

import (
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/picketd/picket/internal/pki"
)

// To a host with an old clock, the certificates of joined hosts are from the future. It verifies their signatures, and postpones their notices.
func TestVerifyingAJoinedHostNeedsNoClock(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, now := t.TempDir(), time.Now()
	_, gossip, err := pki.Init(dir, "prod", now)
	must(err)
	renewer, _, err := pki.MakeAdmittingRenewer(dir, pki.RenewerValidity, false, now)
	must(err)
	authority, err := pki.ReadAuthority(dir)
	must(err)
	pair, err := authority.IssueHost(pki.Host{Node: "a"}, now)
	must(err)
	must(pki.HostKit{CA: authority.TrustedPEM(), Pair: pair, Gossip: gossip}.Write(filepath.Join(dir, "a"), true))
	id, err := pki.ReadIdentity(filepath.Join(dir, "a"), now)
	must(err)
	public, key, _ := ed25519.GenerateKey(nil)
	later := now.Add(24 * time.Hour)
	text, err := renewer.Admit(pki.Admission{Node: "b", Key: public, Token: "1"}, later)
	cert, leafErr := pki.Pair{Cert: text}.Leaf()
	must(errors.Join(err, leafErr))

	auth := Certificates(func() *pki.Identity { return id })
	_, err = auth.Verify(cert.Raw, []byte("status"), ed25519.Sign(key, []byte("status")))
	must(err)
	n := Notice{Node: "b", By: "b", Entry: 1, Fingerprint: sha256.Sum256(cert.Raw), Issued: pki.Issued(cert).Unix(), Credential: cert.Raw}
	n.Signature = ed25519.Sign(key, n.signedMessage("prod"))
	if _, added := (&Roster{fleet: "prod", auth: auth}).mergeVerified(hostNotices{}, n, &Refusals{}); added {
		t.Error("a notice with a certificate from the future is merged")
	}
	must(checkIssued(auth, cert.Raw, later))
}
