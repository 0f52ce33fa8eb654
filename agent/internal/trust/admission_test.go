package trust

import (
	"crypto/ed25519"
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/spec/hostlabels"
	"github.com/picketd/picket/internal/testkit/longtest"
)

func ephemeralGrant(_ join.Token, g *join.Grant) { g.Ephemeral = true }

func refuses(f *agenttest.TokenFleet, t join.Token, name string, reason join.Reason, text string) {
	f.T.Helper()
	if _, err := f.Enroll(t, name, agenttest.NewHostKey()); join.ReasonOf(err) != reason || !strings.Contains(err.Error(), text) {
		f.T.Errorf("joining as %s: got %s: %v; want %s: %s", name, join.ReasonOf(err), err, reason, text)
	}
}

func viaDoor(t join.Token, h *agenttest.FleetHost) join.Token {
	t.Doors = []string{h.Machine.Addr().String() + ":9746"}
	return t
}

func TestATokenAdmitsPlainHosts(t *testing.T) {
	agenttest.WithTokenFleet(t, 2, func(t *testing.T, f *agenttest.TokenFleet) {
		if info := f.Info(); info.Problem+info.PlainProblem != "" || len(info.Doors) != 2 {
			t.Fatalf("%+v", info)
		}
		token := f.Token("")
		plain := f.Join(token, "plain")
		f.Hosts[0].Apply(agenttest.WebOf("busybox", ""))
		f.Within(time.Minute, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		if groups := plain.Leaf().Subject.Organization; !slices.Equal(groups, []string{pki.GroupHosts}) {
			t.Errorf("the host is in %v", groups)
		}
		if _, has := plain.Loop.Cache.Get(objects.ResourceSecrets, join.SecretNamespace, join.SecretName(token.ID())); has {
			t.Error("the plain host has the token's Secret")
		}
		refuses(f, viaDoor(token, plain), "other", join.ReasonOtherFleet, "is a plain host")
		info, err := plain.Loop.Admission.JoinInfo(t.Context())
		f.Must(err)
		if got := info.(join.Info).Problem; !strings.HasSuffix(got, "Run this on a door: host-01, host-02") {
			t.Errorf("picket token create on the plain host: %q", got)
		}

		// The second door admits hosts while the first is down, and knows that the token was deleted.
		second := f.Token("")
		f.Must(f.Hosts[0].Delete(objects.ResourceSecrets, join.SecretNamespace, join.SecretName(token.ID())))
		time.Sleep(time.Second)
		f.Hosts[0].Kill()
		refuses(f, token, "late", join.ReasonUnknown, "was deleted")
		refuses(f, viaDoor(second, f.Hosts[0]), "late", join.ReasonUnreachable, "TCP port 9746")
		f.Join(second, "late")

		for _, skew := range []time.Duration{10 * time.Minute, -10 * time.Minute, -2 * time.Hour, 2 * pki.DefaultValidity} {
			o := join.Options{Dial: f.Nat.Dial, Now: func() time.Time { return time.Now().Add(skew) }}
			if _, err := join.Enroll(t.Context(), second, "skewed", agenttest.NewHostKey(), o); join.ReasonOf(err) != join.ReasonClock {
				t.Errorf("with a clock that is off by %s: %v", skew, err)
			}
		}
		foreign := viaDoor(second, f.Hosts[1])
		foreign.Authorities = []pki.Pin{{1}}
		refuses(f, foreign, "foreign", join.ReasonOtherFleet, "another fleet")

		short := f.Token("", func(_ join.Token, g *join.Grant) { g.Expires = time.Now().Add(time.Second) })
		refuses(f, short, "expired", join.ReasonExpired, "expired at")
		token.Expires = time.Now().Add(-time.Second)
		refuses(f, token, "removed", join.ReasonExpired, "expired at")

		for want, parts := range map[int][][]string{
			1: {{"user=token:" + token.ID(), "verb=join", "name=plain", "from.address=", "code=200"}, {"name=late", "code=401"}, {"name=expired", "code=401"}},
			0: {{"name=foreign"}, {"name=other"}, {"picket1_"}}, // the token was not sent to the first two
		} {
			for _, p := range parts {
				if got := f.AuditLog.Count(p...); got != want {
					t.Errorf("%d audit lines have %q", got, p)
				}
			}
		}
	})
}

func TestATokenGivesNoTakenName(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithTokenFleet(t, 2, func(t *testing.T, f *agenttest.TokenFleet) {
		token, reinstall, key := f.Token(""), f.Token("", agenttest.ReinstallGrant), agenttest.NewHostKey()
		r, err := f.Enroll(token, "plain", key)
		f.Must(err)
		refuses(f, token, "plain", join.ReasonNameTaken, "has just requested it")
		plain := f.Install("plain", r)
		_, err = f.Enroll(token, "plain", key) // a retry
		f.Must(err)
		time.Sleep(6 * time.Minute) // the claim ends
		refuses(f, token, "plain", join.ReasonNameTaken, "picket token create --host plain")
		refuses(f, reinstall, "plain", join.ReasonNameTaken, "was reachable")
		refuses(f, token, "host-01", join.ReasonNameTaken, "it belongs to a door")
		refuses(f, token, "doors.lan", join.ReasonNameTaken, "an address of the door")
		refuses(f, token, "10.0.0.1", join.ReasonInvalid, "is not a valid host name")

		plain.Kill()
		f.Hosts[1].Kill()
		time.Sleep(2 * time.Minute)
		refuses(f, token, "plain", join.ReasonNameTaken, "the fleet already has a host with that name")
		refuses(f, reinstall, "host-02", join.ReasonNameTaken, "it belongs to a door")
		refuses(f, f.Token("host-02"), "host-02", join.ReasonNameTaken, "it belongs to a door")
		refuses(f, f.Token("", ephemeralGrant, agenttest.ReinstallGrant), "plain", join.ReasonNameTaken, "a permanent host")
		old := plain.Leaf()
		plain = f.Join(reinstall, "plain")
		if _, err := f.Hosts[0].Loop.Fleet.Peers.Caller(old); err == nil {
			t.Error("the certificate of the lost host is still accepted")
		}

		f.Must(f.Hosts[0].ChangeNodeOf("plain", func(n *corev1.Node) { n.Labels[hostlabels.RestrictedPrefix+"db"] = "true" }))
		plain.Kill()
		time.Sleep(2 * time.Minute)
		refuses(f, reinstall, "plain", join.ReasonNameTaken, "its Node has labels")
		f.Must(f.Hosts[0].Delete(nodes.Resource, "", "plain"))
		refuses(f, reinstall, "plain", join.ReasonNameTaken, "was deleted")

		// A token for the name takes it back, once.
		named := f.Token("plain")
		refuses(f, token, "plain", join.ReasonNameTaken, "is reserved for token "+named.ID())
		altered := named
		altered.Host = ""
		refuses(f, altered, "other", join.ReasonInvalid, "is for host plain")
		plain = f.Join(named, "plain")
		refuses(f, f.Token("plain"), "plain", join.ReasonNameTaken, "is running")
		plain.Kill()
		time.Sleep(time.Minute)
		refuses(f, named, "plain", join.ReasonNameTaken, "is single-use")
	})
}

// A host cannot outlast its deletion with certificates that it has fetched in advance.
func TestDeletingAJoinedHostEndsItsSpareCertificates(t *testing.T) {
	agenttest.WithTokenFleet(t, 1, func(t *testing.T, f *agenttest.TokenFleet) {
		token, key := f.Token(""), agenttest.NewHostKey()
		fetch := func() *join.Result {
			time.Sleep(time.Minute)
			r, err := f.Enroll(token, "plain", key)
			f.Must(err)
			return r
		}
		first, early := fetch(), fetch()
		f.Install("plain", first)
		late := fetch()
		f.Must(f.Hosts[0].Delete(nodes.Resource, "", "plain"))
		for name, spare := range map[string]*join.Result{"before": early, "after": late} {
			cert, err := spare.Kit.Pair.Leaf()
			f.Must(err)
			if _, err := f.Hosts[0].Loop.Fleet.Peers.Caller(cert); err == nil {
				t.Errorf("a certificate from %s the host's start is accepted", name)
			}
		}
		if _, err := f.Enroll(token, "plain", key); join.ReasonOf(err) != join.ReasonNameTaken {
			t.Errorf("the deleted host asks again: %v", err)
		}
	})
}

func TestEphemeralHostsReuseNames(t *testing.T) {
	agenttest.WithTokenFleet(t, 1, func(t *testing.T, f *agenttest.TokenFleet) {
		token := f.Token("", ephemeralGrant)
		h := f.Join(token, "pool-1")
		if cert := h.Leaf(); !slices.Contains(cert.Subject.Organization, pki.GroupEphemeral) || time.Until(cert.NotAfter) > pki.EphemeralValidity {
			t.Errorf("its certificate is for %s until %s", cert.Subject, cert.NotAfter)
		}
		refuses(f, token, "pool-1", join.ReasonNameTaken, "the fleet already has a host with that name")
		h.Leave()
		time.Sleep(5 * time.Second)
		f.Join(token, "pool-1")
	})
}

func TestOneOfSeveralKeysGetsAName(t *testing.T) {
	agenttest.WithTokenFleet(t, 3, func(t *testing.T, f *agenttest.TokenFleet) {
		token := f.Token("")
		errs := make([]error, 6)
		var all sync.WaitGroup
		for i := range errs {
			all.Go(func() { _, errs[i] = f.Enroll(viaDoor(token, f.Hosts[i%3]), "twin", agenttest.NewHostKey()) })
		}
		all.Wait()
		if rest := slices.DeleteFunc(errs, func(err error) bool { return join.ReasonOf(err) == join.ReasonNameTaken }); len(rest) != 1 || rest[0] != nil {
			t.Errorf("the results other than NameTaken are %v, want one success", rest)
		}
		time.Sleep(6 * time.Minute) // the winner never starts
		f.Join(token, "twin")
	})
}

func TestADoorJoinsWithAToken(t *testing.T) {
	agenttest.WithTokenFleet(t, 1, func(t *testing.T, f *agenttest.TokenFleet) {
		revoked := f.Token("host-02", f.DoorGrant)
		f.Must(f.Hosts[0].Delete(objects.ResourceSecrets, join.SecretNamespace, join.SecretName(revoked.ID())))
		refuses(f, revoked, "host-02", join.ReasonUnknown, "was deleted")

		token := f.Token("host-02", f.DoorGrant)
		refuses(f, f.Token(""), "host-02", join.ReasonNameTaken, "is reserved for token")
		if door := f.Join(token, "host-02"); !door.Loop.Fleet.SelfIsDoor() {
			t.Fatal("it is not a door")
		}
		refuses(f, token, "host-02", join.ReasonNameTaken, "is single-use")

		// Without the first host, it admits hosts, and renews their certificates.
		f.Hosts[0].Kill()
		time.Sleep(time.Minute)
		key := agenttest.NewHostKey()
		r, err := f.Enroll(f.Token(""), "plain", key)
		f.Must(err)
		renewer, err := pki.ReadRenewer(f.Dir)
		f.Must(err)
		r.Kit.Pair.Cert, err = renewer.Admit(pki.Admission{Node: "plain", Key: key.Public().(ed25519.PublicKey)}, time.Now().Add(time.Hour-pki.DefaultValidity)) // a year later
		f.Must(err)
		plain := f.Install("plain", r)
		f.Within(15*time.Minute, "its certificate is renewed", func() bool { return time.Until(plain.Leaf().NotAfter) > 24*time.Hour })
		f.Within(time.Minute, "all are ready", f.AllReady)
		_, err = f.Hosts[1].Loop.Fleet.Peers.Caller(plain.Leaf())
		f.Must(err)
	})
}

func TestJoinsWaitUntilAllHostsWouldAcceptThem(t *testing.T) {
	agenttest.WithTokenFleet(t, 2, func(t *testing.T, f *agenttest.TokenFleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		token := viaDoor(f.Token(""), one)
		f.Must(os.WriteFile(filepath.Join(two.Config.API.PKI, pki.FileCA), f.Authority.CertificatePEM(), 0o600))
		time.Sleep(time.Minute)
		refuses(f, token, "plain", join.ReasonUnavailable, "is missing from ca.crt on host-02")
		f.Must(os.Remove(filepath.Join(one.Config.API.PKI, pki.FileRenewKey)))
		refuses(f, token, "plain", join.ReasonUnavailable, "picket pki renewer --admit")
	})
}

func TestRequestsWithoutATokenAreLimited(t *testing.T) {
	agenttest.WithTokenFleet(t, 2, func(t *testing.T, f *agenttest.TokenFleet) {
		token := viaDoor(f.Token(""), f.Hosts[0])
		client := &http.Client{Transport: &http.Transport{DialContext: f.Nat.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
		codes := map[int]int{}
		for i := range 60 {
			body := []string{"", "{}", `{"token":"` + token.ID() + `"}`, strings.Repeat(" ", 5000)}[i%4]
			res, err := client.Post("https://"+token.Doors[0]+route.Join, "application/json", strings.NewReader(body))
			f.Must(err)
			res.Body.Close()
			codes[res.StatusCode]++
		}
		answered := codes[http.StatusBadRequest] + codes[http.StatusUnauthorized]
		if answered > 15 || answered+codes[http.StatusTooManyRequests] != 60 || f.AuditLog.Count("verb=join") != answered+1 {
			t.Errorf("the answers are %v, with %d audit lines", codes, f.AuditLog.Count("verb=join"))
		}
		var all sync.WaitGroup
		for i := range 30 {
			all.Go(func() {
				if _, err := f.Enroll(token, fmt.Sprintf("new-%02d", i), agenttest.NewHostKey()); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if n := f.AuditLog.Count("verb=join", "code=200"); n != 30 {
			t.Errorf("%d joins are in the audit log", n)
		}
	})
}
