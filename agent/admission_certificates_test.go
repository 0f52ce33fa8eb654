package agent

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/join"
)

// admittedAt returns the files of a host that was admitted at a time.
func (f *tokenFleet) admittedAt(name string, key ed25519.PrivateKey, at time.Time) *join.Result {
	token := f.token("")
	r, err := f.enroll(token, name, key)
	f.must(err)
	renewer, err := pki.ReadRenewer(f.dir)
	f.must(err)
	r.Kit.Pair.Cert, err = renewer.Admit(pki.Admission{Node: name, Key: key.Public().(ed25519.PublicKey), Token: token.ID()}, at)
	f.must(err)
	return r
}

func (f *tokenFleet) leafOf(r *join.Result, err error) *x509.Certificate {
	f.t.Helper()
	f.must(err)
	cert, err := r.Kit.Pair.Leaf()
	f.must(err)
	return cert
}

func TestOnlyAnnouncedCertificatesAreRenewedAndGetKeys(t *testing.T) {
	withTokenFleet(t, 1, func(t *testing.T, f *tokenFleet) {
		door, key, then := f.hosts[0].agent(), newHostKey(), time.Now().Add(-pki.DefaultValidity*3/5)
		expect := func(what string, r *join.Result, code int) {
			for _, serve := range []http.HandlerFunc{door.certs.serveRenewal, door.followDoor().ServeKeys} {
				w, req := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil)
				req.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{f.leafOf(r, nil)}}}
				if serve(w, req); w.Code != code {
					t.Errorf("%s: got %d %.200q, want %d", what, w.Code, w.Body, code)
				}
			}
		}
		used, spare := f.admittedAt("plain", key, then), f.admittedAt("plain", key, then.Add(time.Hour))
		expect("before the host starts", used, http.StatusForbidden)
		f.install("plain", used)
		expect("a member", used, http.StatusOK)
		expect("a spare certificate", spare, http.StatusForbidden)
	})
}

func TestAHostWithAnExpiredCertificateJoinsAgain(t *testing.T) {
	withTokenFleet(t, 1, func(t *testing.T, f *tokenFleet) {
		key := newHostKey()
		r := f.admittedAt("plain", key, time.Now().Add(-pki.DefaultValidity+5*time.Minute))
		f.must(os.Remove(f.hosts[0].pkiFile(pki.FileRenewKey))) // it must not renew the certificate
		f.install("plain", r).kill()
		time.Sleep(time.Until(f.leafOf(r, nil).NotAfter) + time.Minute)
		f.must(os.WriteFile(f.hosts[0].pkiFile(pki.FileRenewKey), f.renewKey(), 0o600))
		if cert := f.leafOf(f.enroll(f.token(""), "plain", key)); time.Until(cert.NotAfter) < pki.DefaultValidity/2 {
			t.Errorf("the new certificate expires at %s", cert.NotAfter)
		}
	})
}

func TestDeletingAnOfflineHostEndsSpareCertificatesFromTokens(t *testing.T) {
	withTokenFleet(t, 1, func(t *testing.T, f *tokenFleet) {
		door := f.hosts[0]
		gossip, err := pki.ReadGossipKeys(door.cfg.Cluster.GossipKeys)
		f.must(err)
		issue := func() *join.Result {
			pair, err := f.authority.IssueHost(pki.Host{Node: "plain"}, time.Now())
			f.must(err)
			return &join.Result{Kit: pki.HostKit{CA: f.authority.TrustedPEM(), Pair: pair, Gossip: gossip}}
		}
		f.install("plain", issue()).kill()
		time.Sleep(2 * time.Minute)
		spare := f.leafOf(f.enroll(f.token("", reinstallGrant), "plain", newHostKey()))
		time.Sleep(time.Second)
		f.must(door.delete(nodes.Resource, "", "plain"))
		if _, err := door.loop.Fleet.Peers.Caller(spare); err == nil {
			t.Error("the spare certificate is accepted")
		}
		f.install("plain", issue()) // a certificate from after the deletion takes the host back
	})
}

func TestAJoinedHostStopsNoJoinsOrRenewals(t *testing.T) {
	withTokenFleet(t, 1, func(t *testing.T, f *tokenFleet) {
		door, token := f.hosts[0], f.token("")
		plain := f.join(token, "plain")
		f.must(plain.do(func() error {
			report := &plain.loop.Node.Report
			report.Level, report.Certificates = 0, nodes.Certificates{Authorities: []string{"other"}}
			plain.loop.hosts.SaveReport()
			return nil
		}))
		time.Sleep(5 * time.Second)
		f.leafOf(f.enroll(token, "next", newHostKey()))
		f.must(door.do(func() error { return door.loop.hosts.TrustedByAll(door.loop.Node.Report.Certificates.Renews) }))
	})
}

func TestTheNameOfADeletedEphemeralHostIsReused(t *testing.T) {
	withTokenFleet(t, 1, func(t *testing.T, f *tokenFleet) {
		f.join(f.token("", ephemeralGrant), "pool-1").kill()
		f.must(f.hosts[0].delete(nodes.Resource, "", "pool-1"))
		f.skipTime(2 * pki.EphemeralValidity)
		if f.hosts[0].loop.Fleet.Roster.Certificate("pool-1") != nil {
			t.Fatal("its certificate is not forgotten")
		}
		f.refuses(f.token("", ephemeralGrant), "pool-1", join.ReasonNameTaken, "was deleted")
		f.join(f.token("pool-1", ephemeralGrant), "pool-1")
	})
}
