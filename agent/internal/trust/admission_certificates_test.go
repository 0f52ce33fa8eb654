package trust

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
)

// admittedAt returns the files of a host that was admitted at a time.
func admittedAt(f *agenttest.TokenFleet, name string, key ed25519.PrivateKey, at time.Time) *join.Result {
	token := f.Token("")
	r, err := f.Enroll(token, name, key)
	f.Must(err)
	renewer, err := pki.ReadRenewer(f.Dir)
	f.Must(err)
	r.Kit.Pair.Cert, err = renewer.Admit(pki.Admission{Node: name, Key: key.Public().(ed25519.PublicKey), Token: token.ID()}, at)
	f.Must(err)
	return r
}

func TestOnlyAnnouncedCertificatesAreRenewedAndGetKeys(t *testing.T) {
	agenttest.WithTokenFleet(t, 1, func(t *testing.T, f *agenttest.TokenFleet) {
		door, key, then := f.Hosts[0].Agent(), agenttest.NewHostKey(), time.Now().Add(-pki.DefaultValidity*3/5)
		expect := func(what string, r *join.Result, code int) {
			for _, serve := range []http.HandlerFunc{door.Certs.ServeRenewal, door.FollowDoor().ServeKeys} {
				w, req := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil)
				req.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{f.LeafOf(r, nil)}}}
				if serve(w, req); w.Code != code {
					t.Errorf("%s: got %d %.200q, want %d", what, w.Code, w.Body, code)
				}
			}
		}
		used, spare := admittedAt(f, "plain", key, then), admittedAt(f, "plain", key, then.Add(time.Hour))
		expect("before the host starts", used, http.StatusForbidden)
		f.Install("plain", used)
		expect("a member", used, http.StatusOK)
		expect("a spare certificate", spare, http.StatusForbidden)
	})
}

func TestAHostWithAnExpiredCertificateJoinsAgain(t *testing.T) {
	agenttest.WithTokenFleet(t, 1, func(t *testing.T, f *agenttest.TokenFleet) {
		key := agenttest.NewHostKey()
		r := admittedAt(f, "plain", key, time.Now().Add(-pki.DefaultValidity+5*time.Minute))
		f.Must(os.Remove(f.Hosts[0].PKIFile(pki.FileRenewKey))) // it must not renew the certificate
		f.Install("plain", r).Kill()
		time.Sleep(time.Until(f.LeafOf(r, nil).NotAfter) + time.Minute)
		f.Must(os.WriteFile(f.Hosts[0].PKIFile(pki.FileRenewKey), f.RenewKey(), 0o600))
		if cert := f.LeafOf(f.Enroll(f.Token(""), "plain", key)); time.Until(cert.NotAfter) < pki.DefaultValidity/2 {
			t.Errorf("the new certificate expires at %s", cert.NotAfter)
		}
	})
}

func TestDeletingAnOfflineHostEndsSpareCertificatesFromTokens(t *testing.T) {
	agenttest.WithTokenFleet(t, 1, func(t *testing.T, f *agenttest.TokenFleet) {
		door := f.Hosts[0]
		gossip, err := pki.ReadGossipKeys(door.Config.Cluster.GossipKeys)
		f.Must(err)
		issue := func() *join.Result {
			pair, err := f.Authority.IssueHost(pki.Host{Node: "plain"}, time.Now())
			f.Must(err)
			return &join.Result{Kit: pki.HostKit{CA: f.Authority.TrustedPEM(), Pair: pair, Gossip: gossip}}
		}
		f.Install("plain", issue()).Kill()
		time.Sleep(2 * time.Minute)
		spare := f.LeafOf(f.Enroll(f.Token("", agenttest.ReinstallGrant), "plain", agenttest.NewHostKey()))
		time.Sleep(time.Second)
		f.Must(door.Delete(nodes.Resource, "", "plain"))
		if _, err := door.Loop.Fleet.Peers.Caller(spare); err == nil {
			t.Error("the spare certificate is accepted")
		}
		f.Install("plain", issue()) // a certificate from after the deletion takes the host back
	})
}

func TestAJoinedHostStopsNoJoinsOrRenewals(t *testing.T) {
	agenttest.WithTokenFleet(t, 1, func(t *testing.T, f *agenttest.TokenFleet) {
		door, token := f.Hosts[0], f.Token("")
		plain := f.Join(token, "plain")
		f.Must(plain.Do(func() error {
			report := &plain.Loop.Node.Report
			report.Level, report.Certificates = 0, nodes.Certificates{Authorities: []string{"other"}}
			plain.Loop.Hosts.SaveReport()
			return nil
		}))
		time.Sleep(5 * time.Second)
		f.LeafOf(f.Enroll(token, "next", agenttest.NewHostKey()))
		f.Must(door.Do(func() error { return door.Loop.Hosts.TrustedByAll(door.Loop.Node.Report.Certificates.Renews) }))
	})
}

func TestTheNameOfADeletedEphemeralHostIsReused(t *testing.T) {
	agenttest.WithTokenFleet(t, 1, func(t *testing.T, f *agenttest.TokenFleet) {
		f.Join(f.Token("", ephemeralGrant), "pool-1").Kill()
		f.Must(f.Hosts[0].Delete(nodes.Resource, "", "pool-1"))
		f.SkipTime(2 * pki.EphemeralValidity)
		if f.Hosts[0].Loop.Fleet.Roster.Certificate("pool-1") != nil {
			t.Fatal("its certificate is not forgotten")
		}
		refuses(f, f.Token("", ephemeralGrant), "pool-1", join.ReasonNameTaken, "was deleted")
		f.Join(f.Token("pool-1", ephemeralGrant), "pool-1")
	})
}
