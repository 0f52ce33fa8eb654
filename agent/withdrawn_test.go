package agent

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/signer"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// withGuardedFleet is withFleet with the API on all hosts, at the level that refuses withdrawn certificates.
func withGuardedFleet(t *testing.T, n int, f func(t *testing.T, f *testFleet)) {
	withFleet(t, n, func(t *testing.T, fleet *testFleet) {
		for _, h := range fleet.hosts {
			h.kill()
			h.boot()
		}
		fleet.within(time.Minute, "all are ready", fleet.allReady)
		fleet.guard()
		f(t, fleet)
	})
}

// guard finishes the upgrade, and waits until all running hosts have the new level.
func (f *testFleet) guard() {
	f.t.Helper()
	if _, err := f.hosts[0].raiseLevel(); err != nil {
		f.t.Fatal(err)
	}
	f.within(time.Minute, "all know the level", func() bool {
		return f.everywhere(func(h *fleetHost) bool {
			return h.loop.Fleet.IsProtected() && h.loop.Fleet.Level() == f.hosts[0].loop.Fleet.Level()
		})
	})
}

// The Report of the earlier installation has a higher generation, and the new one never receives it: its certificate was replaced.
func TestAReinstalledHostReplacesItsReport(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.guard()
		door, old := f.hosts[0], f.hosts[1]
		for i := range 10 {
			old.loop.hosts.ReportProblem(t.Context(), condition.RestartNeeded, "Changed", fmt.Sprint("change ", i))
		}
		f.within(time.Minute, "the Report arrives", f.allReady)
		old.kill()
		time.Sleep(time.Minute)
		f.hosts[1] = f.prepare("host-02", true)
		f.hosts[1].cfg.Node.Labels["disktype"] = "nvme"
		f.hosts[1].boot()
		f.within(time.Minute, "the new labels are shown", func() bool { return door.loop.NodeObject("host-02").Labels["disktype"] == "nvme" })
	})
}

// caller is a user with a certificate, on a machine that is in no fleet.
type caller struct {
	f    *testFleet
	cert *x509.Certificate
	http *http.Client
	// header is added to all requests.
	header http.Header
}

func (f *testFleet) caller(u pki.User) *caller {
	f.t.Helper()
	pair, err := f.authority.IssueUser(u, time.Now())
	if err != nil {
		f.t.Fatal(err)
	}
	cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		f.t.Fatal(err)
	}
	return f.callerWith(cert)
}

func (f *testFleet) callerWith(cert tls.Certificate) *caller {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(f.authority.TrustedPEM())
	transport := &http.Transport{
		DialContext: f.net.Host("laptop").Dial, ForceAttemptHTTP2: true,
		TLSClientConfig: &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: pool, ServerName: "localhost"},
	}
	f.t.Cleanup(transport.CloseIdleConnections)
	return &caller{f: f, cert: cert.Leaf, http: &http.Client{Transport: transport}}
}

// asks returns the status code and the text of an answer.
func (p *caller) asks(h *fleetHost, method, path string) (int, string) {
	p.f.t.Helper()
	res := p.opens(h, method, path)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		p.f.t.Fatal(err)
	}
	return res.StatusCode, string(text)
}

func (p *caller) opens(h *fleetHost, method, path string) *http.Response {
	p.f.t.Helper()
	r, err := http.NewRequestWithContext(p.f.t.Context(), method, fmt.Sprintf("https://%s:9746%s", h.machine.Addr(), path), http.NoBody)
	if err != nil {
		p.f.t.Fatal(err)
	}
	maps.Copy(r.Header, p.header)
	res, err := p.http.Do(r)
	if err != nil {
		p.f.t.Fatalf("%s %s: %v", method, path, err)
	}
	return res
}

// watches opens a watch and returns a channel that is closed when it ends.
func (p *caller) watches(h *fleetHost) <-chan struct{} {
	p.f.t.Helper()
	res, ended := p.opens(h, http.MethodGet, "/api/v1/nodes?watch=true"), make(chan struct{})
	if res.StatusCode != http.StatusOK {
		p.f.t.Fatalf("a watch: %s", res.Status)
	}
	go func() {
		defer close(ended)
		defer res.Body.Close()
		for lines := bufio.NewScanner(res.Body); lines.Scan(); {
		}
	}()
	return ended
}

func isOver(watch <-chan struct{}) func() bool {
	return func() bool {
		select {
		case <-watch:
			return true
		default:
			return false
		}
	}
}

const (
	pathNodes       = "/api/v1/nodes"
	pathRevocations = "/picket.io/v1/revocations"
)

func TestRevokedUsers(t *testing.T) {
	withGuardedFleet(t, 3, func(t *testing.T, f *testFleet) {
		one, three := f.hosts[0], f.hosts[2]
		root, ana, other := f.caller(pki.User{Name: "root", Role: pki.Admin}), f.caller(pki.User{Name: "ana", Role: pki.Admin}), f.caller(pki.User{Name: "ana", Role: pki.Viewer})
		for _, h := range f.hosts {
			if code, text := ana.asks(h, http.MethodGet, pathNodes); code != http.StatusOK {
				t.Fatalf("before, %s answers %d %s", h.cfg.Node.Name, code, text)
			}
		}
		if code, _ := other.asks(one, http.MethodPost, pathRevocations+"/user/root"); code != http.StatusForbidden {
			t.Errorf("a viewer revokes: %d", code)
		}
		watch, others := ana.watches(f.hosts[1]), other.watches(f.hosts[1])
		three.kill()
		began := time.Now()
		if code, text := root.asks(one, http.MethodPost, pathRevocations+"/serial/"+pki.Serial(ana.cert)+"?user=ana"); code != http.StatusOK {
			t.Fatalf("%d %s", code, text)
		}
		f.within(time.Hour, "the watch ends", isOver(watch))
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the watch ends after %s", took)
		}
		refused := func(p *caller, h *fleetHost) {
			t.Helper()
			if code, text := p.asks(h, http.MethodGet, pathNodes); code != http.StatusUnauthorized || !strings.Contains(text, "was revoked on") || !strings.Contains(text, "picket pki user") {
				t.Errorf("%s answers %d %s", h.cfg.Node.Name, code, text)
			}
		}
		refused(ana, one)
		refused(ana, f.hosts[1])
		three.boot() // it does not know of it yet
		refused(ana, three)

		if isOver(others)() {
			t.Error("the watch with another certificate has ended")
		}
		if code, text := root.asks(f.hosts[1], http.MethodPost, pathRevocations+"/user/ana"); code != http.StatusOK {
			t.Fatalf("%d %s", code, text)
		}
		again := f.caller(pki.User{Name: "ana", Role: pki.Viewer}) // at once
		time.Sleep(time.Second)
		for _, h := range f.hosts {
			refused(other, h)
			if code, text := again.asks(h, http.MethodGet, pathNodes); code != http.StatusOK {
				t.Errorf("%s answers a new certificate with %d %s", h.cfg.Node.Name, code, text)
			}
		}
		f.within(time.Minute, "the other watch ends", isOver(others))
		if code, text := root.asks(three, http.MethodGet, pathRevocations); code != http.StatusOK || strings.Count(text, `"user":"ana"`) != 2 || !strings.Contains(text, `"author":"root"`) {
			t.Errorf("%d %s", code, text)
		}
		for path, want := range map[string]string{
			"/user/host-02": "picket delete node host-02",
			"/serial/" + pki.Serial(one.loop.Fleet.Identity().Certificate.Leaf): "picket delete node host-01",
			"/serial/xyz": "hexadecimal",
			"/user/":      "1 to 64",
		} {
			if code, text := root.asks(one, http.MethodPost, pathRevocations+path); code != http.StatusBadRequest || !strings.Contains(text, want) {
				t.Errorf("%s: %d %s", path, code, text)
			}
		}
	})
}

// The machine that makes the new certificate has a clock behind that of the door that revoked the old ones: both answers tell when it will do.
func TestRevokedByAClockThatIsAhead(t *testing.T) {
	withGuardedFleet(t, 2, func(t *testing.T, f *testFleet) {
		one, two := f.hosts[0], f.hosts[1]
		ahead := time.Now().UTC().Add(5 * time.Minute).Truncate(time.Second)
		w, err := objects.NewRevocation(pki.Revocation{User: "ana", Time: ahead})
		if err == nil {
			err = two.do(func() error { return two.loop.Commit([]cluster.Write{w}) })
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		began, from := time.Now(), "issued after "+ahead.Format(time.RFC3339)
		done, err := (&backend{loop: one.loop}).Revoke(t.Context(), api.Revocation{User: "ana"})
		if err != nil || !strings.Contains(done, from) || time.Since(began) > 2*time.Second {
			t.Errorf("after %s: %q, %v", time.Since(began), done, err)
		}
		early := f.caller(pki.User{Name: "ana", Role: pki.Viewer})
		if code, text := early.asks(one, http.MethodGet, pathNodes); code != http.StatusUnauthorized || !strings.Contains(text, "issued after "+ahead.Format(time.RFC3339)) {
			t.Errorf("%d %s", code, text)
		}
		time.Sleep(time.Until(ahead.Add(time.Second)))
		late := f.caller(pki.User{Name: "ana", Role: pki.Viewer})
		if code, text := late.asks(one, http.MethodGet, pathNodes); code != http.StatusOK {
			t.Errorf("%d %s", code, text)
		}
	})
}

func TestRevokeBeforeAllHostsKnowIt(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		revoke := func() error {
			_, err := (&backend{loop: f.hosts[0].loop}).Revoke(t.Context(), api.Revocation{User: "ana"})
			return err
		}
		if err := revoke(); err == nil || !strings.Contains(err.Error(), "first run: picket finish-upgrade") {
			t.Errorf("%v", err)
		}
		f.hosts[1].becomes(0)
		f.within(time.Minute, "it is back", f.allReady)
		if err := revoke(); err == nil || !strings.Contains(err.Error(), "host-02") || !strings.Contains(err.Error(), "picket finish-upgrade") {
			t.Errorf("%v", err)
		}
	})
}

func TestExpiredUser(t *testing.T) {
	withGuardedFleet(t, 1, func(t *testing.T, f *testFleet) {
		ana := f.caller(pki.User{Name: "ana", Role: pki.Viewer, Validity: time.Minute})
		watch := ana.watches(f.hosts[0])
		f.within(time.Hour, "the watch ends", isOver(watch))
		if late := time.Since(ana.cert.NotAfter); late < 0 || late > 2*time.Second {
			t.Errorf("the watch ends %s after the certificate", late)
		}
		if code, text := ana.asks(f.hosts[0], http.MethodGet, pathNodes); code != http.StatusUnauthorized || !strings.Contains(text, "expired on") {
			t.Errorf("%d %s", code, text)
		}
	})
}

// A host that was cut off learns what it missed before it answers; while it is alone it answers.
func TestAHostThatWasCutOffLearnsOfRevocations(t *testing.T) {
	longtest.SkipIfShort(t)
	withGuardedFleet(t, 3, func(t *testing.T, f *testFleet) {
		one, three := f.hosts[0], f.hosts[2]
		root, ana := f.caller(pki.User{Name: "root", Role: pki.Admin}), f.caller(pki.User{Name: "ana", Role: pki.Viewer})
		f.net.Partition([]string{"host-03"}, []string{"host-01", "host-02", "laptop"})
		time.Sleep(time.Minute)
		if code, text := root.asks(one, http.MethodPost, pathRevocations+"/user/ana"); code != http.StatusOK {
			t.Fatalf("%d %s", code, text)
		}
		time.Sleep(time.Hour)
		f.net.Heal()
		if code, text := ana.asks(three, http.MethodGet, pathNodes); code != http.StatusUnauthorized {
			t.Errorf("the first answer is %d %s", code, text)
		}
		f.within(time.Minute, "all are ready", f.allReady)
		f.net.Partition([]string{"host-03", "laptop"}, []string{"host-01", "host-02"})
		time.Sleep(time.Minute)
		bob := f.caller(pki.User{Name: "bob", Role: pki.Viewer})
		for i, most := range []time.Duration{10 * time.Second, 100 * time.Millisecond, 100 * time.Millisecond} {
			began := time.Now()
			if code, text := bob.asks(three, http.MethodGet, pathNodes); code != http.StatusOK || time.Since(began) > most {
				t.Errorf("alone, request %d is answered with %d %s after %s", i, code, text, time.Since(began))
			}
		}
		f.net.Heal()
		f.within(time.Minute, "all are ready", f.allReady)
	})
}

// A door renews its certificate: its objects are signed anew, nothing restarts, and the old certificate is worth nothing.
func TestARenewedCertificate(t *testing.T) {
	withGuardedFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.runWeb(3)
		one, two := f.hosts[0], f.hosts[1]
		one.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {a: b}}")
		old, before := one.loop.Fleet.Identity().Certificate, map[string]string{}
		for _, h := range f.hosts {
			before[h.cfg.Node.Name] = h.running()[0].ID
		}
		thief := f.callerWith(old)
		user := f.caller(pki.User{Name: "ana", Role: pki.Viewer})
		watch := user.watches(one)
		time.Sleep(time.Minute)
		one.certify(true)
		f.within(10*time.Second, "the others know it", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return h.loop.Fleet.Roster.Replaced("host-01", old.Leaf.NotBefore) })
		})
		f.within(10*time.Second, "all is signed anew", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return len(h.loop.Fleet.Store.Orphans()) == 0 })
		})
		o, _ := two.loop.Store.Get("ConfigMap/default/settings")
		if o.Origin != "host-01" {
			t.Errorf("it was signed anew by %s", o.Origin)
		}
		if _, _, err := two.loop.Fleet.Peer(old.Leaf); err == nil || !strings.Contains(err.Error(), "newer certificate") {
			t.Errorf("the old certificate: %v", err)
		}
		if code, text := thief.asks(two, http.MethodGet, "/api/v1/secrets"); code != http.StatusForbidden || !strings.Contains(text, "newer certificate") {
			t.Errorf("the old certificate: %d %s", code, text)
		}
		time.Sleep(time.Minute)
		for _, h := range f.hosts {
			if now := h.running(); len(now) != 1 || now[0].ID != before[h.cfg.Node.Name] {
				t.Errorf("%s runs %+v", h.cfg.Node.Name, now)
			}
		}
		if isOver(watch)() {
			t.Error("a user's watch has ended")
		}
	})
}

// An update that has halted stays halted when the door that wrote its DaemonSet signs it anew.
func TestAHaltedUpdateIsSignedAnew(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withGuardedFleet(t, 5, func(t *testing.T, f *testFleet) {
		f.runWeb(5)
		one, four, five := f.hosts[0], f.hosts[3], f.hosts[4]
		one.fake.SetFail("start ", errors.New("exec format error"))
		five.apply(strings.Replace(webUpdating("busybox:2", "2", `picket.io/progress-deadline: "30"`), "spec:\n", "spec:\n  minReadySeconds: 100\n", 1))
		f.within(2*time.Minute, "host-01 is stuck", func() bool { return one.own().Stuck })
		time.Sleep(time.Minute)
		generation := func() uint64 {
			o, _ := one.loop.Store.Get("DaemonSet/default/web")
			return o.Version.Generation
		}
		before := generation()
		five.certify(true)
		f.within(time.Minute, "it is signed anew", func() bool { return generation() > before })
		time.Sleep(time.Hour)
		if !one.own().Stuck || !four.runs("busybox:1") {
			t.Errorf("the update goes on:%s", f.whyNot("busybox:1"))
		}
	})
}

// Objects are signed anew some days before their signer's certificate ends.
func TestObjectsOutliveTheirSigner(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withGuardedFleet(t, 3, func(t *testing.T, f *testFleet) {
		three := f.hosts[2]
		pair, err := f.authority.IssueHost(pki.Host{Node: "host-03", Door: true, Validity: signer.ResignBefore + time.Hour}, time.Now())
		if err == nil {
			err = pki.HostKit{CA: f.authority.TrustedPEM(), Pair: pair}.Write(three.cfg.API.PKI, true)
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		three.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {a: b}}")
		origin := func() string {
			o, _ := f.hosts[0].loop.Store.Get("ConfigMap/default/settings")
			return o.Origin
		}
		time.Sleep(30 * time.Minute)
		if is := origin(); is != "host-03" {
			t.Errorf("it was signed anew by %s too early", is)
		}
		f.within(time.Hour+30*time.Minute, "another door has signed it anew", func() bool { return origin() != "host-03" })
		writes := func() (n uint64) {
			for _, o := range f.hosts[0].loop.Store.All() {
				n += o.Version.Generation
			}
			return n
		}
		before := writes()
		time.Sleep(time.Hour)
		if n := writes() - before; n != 0 {
			t.Errorf("%d more were written", n)
		}
		auth := f.hosts[0].loop.Fleet
		signer := cluster.Signer{Node: "gone", Door: true, Expires: time.Now().Add(-fleet.ExpiredFor + time.Hour).Unix()}
		if err := auth.RefuseSigner(signer); err != nil {
			t.Errorf("within the day for clocks: %v", err)
		}
		signer.Expires -= int64((2 * time.Hour).Seconds())
		if err := auth.RefuseSigner(signer); err == nil {
			t.Error("an expired signer is accepted")
		}
	})
}
