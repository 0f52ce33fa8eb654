package agent

import (
	"bytes"
	"crypto/ed25519"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// tokenFleet is a fleet whose doors admit hosts.
type tokenFleet struct {
	*testFleet
	dir      string // of the authority
	nat      *clustertest.Host
	auditLog auditBuffer
}

type auditBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *auditBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

// count returns the number of lines that have all parts.
func (b *auditBuffer) count(parts ...string) (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for line := range strings.Lines(b.text.String()) {
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			n++
		}
	}
	return n
}

func withTokenFleet(t *testing.T, doors int, test func(t *testing.T, f *tokenFleet)) {
	withFleet(t, 0, func(t *testing.T, fleet *testFleet) {
		f := &tokenFleet{testFleet: fleet, dir: t.TempDir(), nat: fleet.net.Host("nat")}
		f.audit = slog.New(slog.NewTextHandler(&f.auditLog, nil))
		_, gossip, err := pki.InitFleet(f.dir, "picket", fleetlevel.Known, time.Now())
		f.must(err)
		_, _, err = pki.MakeAdmittingRenewer(f.dir, pki.RenewerValidity, false, time.Now().Add(-pki.DefaultValidity))
		f.must(err)
		f.authority, err = pki.ReadAuthority(f.dir)
		f.must(err)
		for i := range doors {
			name := fmt.Sprintf("host-%02d", i+1)
			pair, err := f.authority.IssueHost(pki.Host{Node: name, Door: true, Addresses: []string{"doors.lan"}}, time.Now())
			f.must(err)
			f.install(name, &join.Result{Kit: pki.HostKit{CA: f.authority.TrustedPEM(), Pair: pair, Gossip: gossip}, RenewKey: f.renewKey()})
		}
		test(t, f)
	})
}

func (f *testFleet) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *tokenFleet) renewKey() []byte {
	return []byte(readText(f.t, filepath.Join(f.dir, pki.FileRenewKey)))
}

// install starts a host with an empty disk, and waits until all hosts are ready.
func (f *tokenFleet) install(name string, r *join.Result) *fleetHost {
	f.t.Helper()
	h := f.prepare(name, false)
	f.must(r.Kit.Write(h.cfg.API.PKI, true))
	if r.RenewKey != nil {
		f.must(os.WriteFile(filepath.Join(h.cfg.API.PKI, pki.FileRenewKey), r.RenewKey, 0o600))
	}
	if r.Seeds != nil {
		h.cfg.Cluster.Join = r.Seeds
	}
	h.cfg.Cluster.GossipKeys = filepath.Join(h.cfg.API.PKI, pki.FileGossipKeys)
	f.hosts = append(f.hosts, h)
	h.boot()
	f.within(2*time.Minute, "all are ready", f.allReady)
	time.Sleep(2 * time.Second)
	return h
}

func (f *tokenFleet) info() join.Info {
	f.t.Helper()
	info, err := f.up()[0].loop.admission.JoinInfo(f.t.Context())
	f.must(err)
	return info.(join.Info)
}

// token creates a token that is valid for an hour.
func (f *tokenFleet) token(host string, changes ...func(join.Token, *join.Grant)) join.Token {
	f.t.Helper()
	t, err := join.NewToken(f.info(), host, time.Now().Add(time.Hour))
	f.must(err)
	g := join.NewGrant(t, time.Now())
	for _, change := range changes {
		change(t, &g)
	}
	secret, err := g.Secret()
	f.must(err)
	_, err = f.up()[0].write(api.Write{Resource: objects.ResourceSecrets, Namespace: secret.Namespace, Name: secret.Name, Object: secret, Create: true})
	f.must(err)
	time.Sleep(time.Second)
	return t
}

func ephemeralGrant(_ join.Token, g *join.Grant) { g.Ephemeral = true }
func reinstallGrant(_ join.Token, g *join.Grant) { g.Reinstall = true }

func (f *tokenFleet) doorGrant(t join.Token, g *join.Grant) {
	pair, err := f.authority.IssueHost(pki.Host{Node: t.Host, Door: true}, time.Now())
	f.must(err)
	g.SealDoor(t, pair, f.renewKey())
}

func newHostKey() ed25519.PrivateKey {
	_, key, _ := ed25519.GenerateKey(nil)
	return key
}

// enroll asks for a name. All requests come from one address, as behind NAT.
func (f *tokenFleet) enroll(t join.Token, name string, key ed25519.PrivateKey) (*join.Result, error) {
	return join.Enroll(f.t.Context(), t, name, key, join.Options{Dial: f.nat.Dial})
}

func (f *tokenFleet) join(t join.Token, name string) *fleetHost {
	f.t.Helper()
	r, err := f.enroll(t, name, newHostKey())
	f.must(err)
	return f.install(name, r)
}

func (f *tokenFleet) refuses(t join.Token, name string, reason join.Reason, text string) {
	f.t.Helper()
	if _, err := f.enroll(t, name, newHostKey()); join.ReasonOf(err) != reason || !strings.Contains(err.Error(), text) {
		f.t.Errorf("joining as %s: got %s: %v; want %s: %s", name, join.ReasonOf(err), err, reason, text)
	}
}

func viaDoor(t join.Token, h *fleetHost) join.Token {
	t.Doors = []string{h.machine.Addr().String() + ":9746"}
	return t
}

func TestATokenAdmitsPlainHosts(t *testing.T) {
	withTokenFleet(t, 2, func(t *testing.T, f *tokenFleet) {
		if info := f.info(); info.Problem+info.PlainProblem != "" || len(info.Doors) != 2 {
			t.Fatalf("%+v", info)
		}
		token := f.token("")
		plain := f.join(token, "plain")
		f.hosts[0].apply(webOf("busybox", ""))
		f.within(time.Minute, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
		if groups := plain.leaf().Subject.Organization; !slices.Equal(groups, []string{pki.GroupHosts}) {
			t.Errorf("the host is in %v", groups)
		}
		if _, has := plain.loop.Cache.Get(objects.ResourceSecrets, join.SecretNamespace, join.SecretName(token.ID())); has {
			t.Error("the plain host has the token's Secret")
		}
		f.refuses(viaDoor(token, plain), "other", join.ReasonOtherFleet, "is a plain host")
		info, err := plain.loop.admission.JoinInfo(t.Context())
		f.must(err)
		if got := info.(join.Info).Problem; !strings.HasSuffix(got, "Run this on a door: host-01, host-02") {
			t.Errorf("picket token create on the plain host: %q", got)
		}

		// The second door admits hosts while the first is down, and knows that the token was deleted.
		second := f.token("")
		f.must(f.hosts[0].delete(objects.ResourceSecrets, join.SecretNamespace, join.SecretName(token.ID())))
		time.Sleep(time.Second)
		f.hosts[0].kill()
		f.refuses(token, "late", join.ReasonUnknown, "was deleted")
		f.refuses(viaDoor(second, f.hosts[0]), "late", join.ReasonUnreachable, "TCP port 9746")
		f.join(second, "late")

		for _, skew := range []time.Duration{10 * time.Minute, -10 * time.Minute, -2 * time.Hour, 2 * pki.DefaultValidity} {
			o := join.Options{Dial: f.nat.Dial, Now: func() time.Time { return time.Now().Add(skew) }}
			if _, err := join.Enroll(t.Context(), second, "skewed", newHostKey(), o); join.ReasonOf(err) != join.ReasonClock {
				t.Errorf("with a clock that is off by %s: %v", skew, err)
			}
		}
		foreign := viaDoor(second, f.hosts[1])
		foreign.Authorities = []pki.Pin{{1}}
		f.refuses(foreign, "foreign", join.ReasonOtherFleet, "another fleet")

		short := f.token("", func(_ join.Token, g *join.Grant) { g.Expires = time.Now().Add(time.Second) })
		f.refuses(short, "expired", join.ReasonExpired, "expired at")
		token.Expires = time.Now().Add(-time.Second)
		f.refuses(token, "removed", join.ReasonExpired, "expired at")

		for want, parts := range map[int][][]string{
			1: {{"user=token:" + token.ID(), "verb=join", "name=plain", "from.address=", "code=200"}, {"name=late", "code=401"}, {"name=expired", "code=401"}},
			0: {{"name=foreign"}, {"name=other"}, {"picket1_"}}, // the token was not sent to the first two
		} {
			for _, p := range parts {
				if got := f.auditLog.count(p...); got != want {
					t.Errorf("%d audit lines have %q", got, p)
				}
			}
		}
	})
}

func TestATokenGivesNoTakenName(t *testing.T) {
	longtest.SkipIfShort(t)
	withTokenFleet(t, 2, func(t *testing.T, f *tokenFleet) {
		token, reinstall, key := f.token(""), f.token("", reinstallGrant), newHostKey()
		r, err := f.enroll(token, "plain", key)
		f.must(err)
		f.refuses(token, "plain", join.ReasonNameTaken, "has just requested it")
		plain := f.install("plain", r)
		_, err = f.enroll(token, "plain", key) // a retry
		f.must(err)
		time.Sleep(6 * time.Minute) // the claim ends
		f.refuses(token, "plain", join.ReasonNameTaken, "picket token create --host plain")
		f.refuses(reinstall, "plain", join.ReasonNameTaken, "was reachable")
		f.refuses(token, "host-01", join.ReasonNameTaken, "it belongs to a door")
		f.refuses(token, "doors.lan", join.ReasonNameTaken, "an address of the door")
		f.refuses(token, "10.0.0.1", join.ReasonInvalid, "is not a valid host name")

		plain.kill()
		f.hosts[1].kill()
		time.Sleep(2 * time.Minute)
		f.refuses(token, "plain", join.ReasonNameTaken, "the fleet already has a host with that name")
		f.refuses(reinstall, "host-02", join.ReasonNameTaken, "it belongs to a door")
		f.refuses(f.token("host-02"), "host-02", join.ReasonNameTaken, "it belongs to a door")
		f.refuses(f.token("", ephemeralGrant, reinstallGrant), "plain", join.ReasonNameTaken, "a permanent host")
		old := plain.leaf()
		plain = f.join(reinstall, "plain")
		if _, err := f.hosts[0].loop.Fleet.Peers.Caller(old); err == nil {
			t.Error("the certificate of the lost host is still accepted")
		}

		f.must(f.hosts[0].changeNodeOf("plain", func(n *corev1.Node) { n.Labels[nodes.RestrictedPrefix+"db"] = "true" }))
		plain.kill()
		time.Sleep(2 * time.Minute)
		f.refuses(reinstall, "plain", join.ReasonNameTaken, "its Node has labels")
		f.must(f.hosts[0].delete(nodes.Resource, "", "plain"))
		f.refuses(reinstall, "plain", join.ReasonNameTaken, "was deleted")

		// A token for the name takes it back, once.
		named := f.token("plain")
		f.refuses(token, "plain", join.ReasonNameTaken, "is reserved for token "+named.ID())
		altered := named
		altered.Host = ""
		f.refuses(altered, "other", join.ReasonInvalid, "is for host plain")
		plain = f.join(named, "plain")
		f.refuses(f.token("plain"), "plain", join.ReasonNameTaken, "is running")
		plain.kill()
		time.Sleep(time.Minute)
		f.refuses(named, "plain", join.ReasonNameTaken, "is single-use")
	})
}

// A host cannot outlast its deletion with certificates that it has fetched in advance.
func TestDeletingAJoinedHostEndsItsSpareCertificates(t *testing.T) {
	withTokenFleet(t, 1, func(t *testing.T, f *tokenFleet) {
		token, key := f.token(""), newHostKey()
		fetch := func() *join.Result {
			time.Sleep(time.Minute)
			r, err := f.enroll(token, "plain", key)
			f.must(err)
			return r
		}
		first, early := fetch(), fetch()
		f.install("plain", first)
		late := fetch()
		f.must(f.hosts[0].delete(nodes.Resource, "", "plain"))
		for name, spare := range map[string]*join.Result{"before": early, "after": late} {
			cert, err := spare.Kit.Pair.Leaf()
			f.must(err)
			if _, err := f.hosts[0].loop.Fleet.Peers.Caller(cert); err == nil {
				t.Errorf("a certificate from %s the host's start is accepted", name)
			}
		}
		if _, err := f.enroll(token, "plain", key); join.ReasonOf(err) != join.ReasonNameTaken {
			t.Errorf("the deleted host asks again: %v", err)
		}
	})
}

func TestEphemeralHostsReuseNames(t *testing.T) {
	withTokenFleet(t, 1, func(t *testing.T, f *tokenFleet) {
		token := f.token("", ephemeralGrant)
		h := f.join(token, "pool-1")
		if cert := h.leaf(); !slices.Contains(cert.Subject.Organization, pki.GroupEphemeral) || time.Until(cert.NotAfter) > pki.EphemeralValidity {
			t.Errorf("its certificate is for %s until %s", cert.Subject, cert.NotAfter)
		}
		f.refuses(token, "pool-1", join.ReasonNameTaken, "the fleet already has a host with that name")
		h.leave()
		time.Sleep(5 * time.Second)
		f.join(token, "pool-1")
	})
}

func TestOneOfSeveralKeysGetsAName(t *testing.T) {
	withTokenFleet(t, 3, func(t *testing.T, f *tokenFleet) {
		token := f.token("")
		errs := make([]error, 6)
		var all sync.WaitGroup
		for i := range errs {
			all.Go(func() { _, errs[i] = f.enroll(viaDoor(token, f.hosts[i%3]), "twin", newHostKey()) })
		}
		all.Wait()
		if rest := slices.DeleteFunc(errs, func(err error) bool { return join.ReasonOf(err) == join.ReasonNameTaken }); len(rest) != 1 || rest[0] != nil {
			t.Errorf("the results other than NameTaken are %v, want one success", rest)
		}
		time.Sleep(6 * time.Minute) // the winner never starts
		f.join(token, "twin")
	})
}

func TestADoorJoinsWithAToken(t *testing.T) {
	withTokenFleet(t, 1, func(t *testing.T, f *tokenFleet) {
		revoked := f.token("host-02", f.doorGrant)
		f.must(f.hosts[0].delete(objects.ResourceSecrets, join.SecretNamespace, join.SecretName(revoked.ID())))
		f.refuses(revoked, "host-02", join.ReasonUnknown, "was deleted")

		token := f.token("host-02", f.doorGrant)
		f.refuses(f.token(""), "host-02", join.ReasonNameTaken, "is reserved for token")
		if door := f.join(token, "host-02"); !door.loop.Fleet.SelfIsDoor() {
			t.Fatal("it is not a door")
		}
		f.refuses(token, "host-02", join.ReasonNameTaken, "is single-use")

		// Without the first host, it admits hosts, and renews their certificates.
		f.hosts[0].kill()
		time.Sleep(time.Minute)
		key := newHostKey()
		r, err := f.enroll(f.token(""), "plain", key)
		f.must(err)
		renewer, err := pki.ReadRenewer(f.dir)
		f.must(err)
		r.Kit.Pair.Cert, err = renewer.Admit(pki.Admission{Node: "plain", Key: key.Public().(ed25519.PublicKey)}, time.Now().Add(time.Hour-pki.DefaultValidity)) // a year later
		f.must(err)
		plain := f.install("plain", r)
		f.within(15*time.Minute, "its certificate is renewed", func() bool { return time.Until(plain.leaf().NotAfter) > 24*time.Hour })
		f.within(time.Minute, "all are ready", f.allReady)
		_, err = f.hosts[1].loop.Fleet.Peers.Caller(plain.leaf())
		f.must(err)
	})
}

func TestJoinsWaitUntilAllHostsWouldAcceptThem(t *testing.T) {
	withTokenFleet(t, 2, func(t *testing.T, f *tokenFleet) {
		one, two := f.hosts[0], f.hosts[1]
		token := viaDoor(f.token(""), one)
		report := func(change func(*nodes.Report)) {
			f.must(two.do(func() error { change(&two.loop.Node.Report); two.loop.hosts.SaveReport(); return nil }))
			time.Sleep(5 * time.Second)
		}
		report(func(r *nodes.Report) { r.Level = 6 })
		f.refuses(token, "plain", join.ReasonUnavailable, "picketd on host-02 is too old")
		report(func(r *nodes.Report) { r.Level = fleetlevel.Known })

		f.must(os.WriteFile(filepath.Join(two.cfg.API.PKI, pki.FileCA), f.authority.CertificatePEM(), 0o600))
		time.Sleep(time.Minute)
		f.refuses(token, "plain", join.ReasonUnavailable, "is missing from ca.crt on host-02")
		f.must(os.Remove(filepath.Join(one.cfg.API.PKI, pki.FileRenewKey)))
		f.refuses(token, "plain", join.ReasonUnavailable, "picket pki renewer --admit")
	})
}

func TestAnExistingFleetNeedsLevel7ForTokens(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, fleet *testFleet) {
		f := &tokenFleet{testFleet: fleet}
		if info := f.info(); !strings.Contains(info.Problem, "Run: picket finish-upgrade") || !strings.Contains(info.PlainProblem, "picket pki renewer --admit") {
			t.Errorf("%+v", info)
		}
		f.guard()
		if info := f.info(); info.Problem != "" {
			t.Errorf("%+v", info)
		}
	})
}

func TestRequestsWithoutATokenAreLimited(t *testing.T) {
	withTokenFleet(t, 2, func(t *testing.T, f *tokenFleet) {
		token := viaDoor(f.token(""), f.hosts[0])
		client := &http.Client{Transport: &http.Transport{DialContext: f.nat.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
		codes := map[int]int{}
		for i := range 60 {
			body := []string{"", "{}", `{"token":"` + token.ID() + `"}`, strings.Repeat(" ", 5000)}[i%4]
			res, err := client.Post("https://"+token.Doors[0]+route.Join, "application/json", strings.NewReader(body))
			f.must(err)
			res.Body.Close()
			codes[res.StatusCode]++
		}
		answered := codes[http.StatusBadRequest] + codes[http.StatusUnauthorized]
		if answered > 15 || answered+codes[http.StatusTooManyRequests] != 60 || f.auditLog.count("verb=join") != answered+1 {
			t.Errorf("the answers are %v, with %d audit lines", codes, f.auditLog.count("verb=join"))
		}
		var all sync.WaitGroup
		for i := range 30 {
			all.Go(func() {
				if _, err := f.enroll(token, fmt.Sprintf("new-%02d", i), newHostKey()); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if n := f.auditLog.count("verb=join", "code=200"); n != 30 {
			t.Errorf("%d joins are in the audit log", n)
		}
	})
}
