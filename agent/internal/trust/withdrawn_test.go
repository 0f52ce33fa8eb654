package trust

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/signer"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// The Report of the earlier installation has a higher generation, and the new one never receives it: its certificate was replaced.
func TestAReinstalledHostReplacesItsReport(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		door, old := f.Hosts[0], f.Hosts[1]
		for i := range 10 {
			old.Loop.Hosts.ReportProblem(t.Context(), condition.RestartNeeded, "Changed", fmt.Sprint("change ", i))
		}
		f.Within(time.Minute, "the Report arrives", f.AllReady)
		old.Kill()
		time.Sleep(time.Minute)
		f.Hosts[1] = f.Prepare("host-02", true)
		f.Hosts[1].Config.Node.Labels["disktype"] = "nvme"
		f.Hosts[1].Boot()
		f.Within(time.Minute, "the new labels are shown", func() bool { return door.Loop.NodeObject("host-02").Labels["disktype"] == "nvme" })
	})
}

// asks returns the status code and the text of an answer.
func asks(p *agenttest.Caller, h *agenttest.FleetHost, method, path string) (int, string) {
	p.F.T.Helper()
	res := p.Opens(h, method, path)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		p.F.T.Fatal(err)
	}
	return res.StatusCode, string(text)
}

// watches opens a watch and returns a channel that is closed when it ends.
func watches(p *agenttest.Caller, h *agenttest.FleetHost) <-chan struct{} {
	p.F.T.Helper()
	res, ended := p.Opens(h, http.MethodGet, "/api/v1/nodes?watch=true"), make(chan struct{})
	if res.StatusCode != http.StatusOK {
		p.F.T.Fatalf("a watch: %s", res.Status)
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
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, three := f.Hosts[0], f.Hosts[2]
		root, ana, other := f.Caller(pki.User{Name: "root", Role: pki.Admin}), f.Caller(pki.User{Name: "ana", Role: pki.Admin}), f.Caller(pki.User{Name: "ana", Role: pki.Viewer})
		for _, h := range f.Hosts {
			if code, text := asks(ana, h, http.MethodGet, pathNodes); code != http.StatusOK {
				t.Fatalf("before, %s answers %d %s", h.Config.Node.Name, code, text)
			}
		}
		if code, _ := asks(other, one, http.MethodPost, pathRevocations+"/user/root"); code != http.StatusForbidden {
			t.Errorf("a viewer revokes: %d", code)
		}
		watch, others := watches(ana, f.Hosts[1]), watches(other, f.Hosts[1])
		three.Kill()
		began := time.Now()
		if code, text := asks(root, one, http.MethodPost, pathRevocations+"/serial/"+pki.Serial(ana.Cert)+"?user=ana"); code != http.StatusOK {
			t.Fatalf("%d %s", code, text)
		}
		f.Within(time.Hour, "the watch ends", isOver(watch))
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the watch ends after %s", took)
		}
		refused := func(p *agenttest.Caller, h *agenttest.FleetHost) {
			t.Helper()
			if code, text := asks(p, h, http.MethodGet, pathNodes); code != http.StatusUnauthorized || !strings.Contains(text, "was revoked on") || !strings.Contains(text, "picket pki user") {
				t.Errorf("%s answers %d %s", h.Config.Node.Name, code, text)
			}
		}
		refused(ana, one)
		refused(ana, f.Hosts[1])
		three.Boot() // it does not know of it yet
		refused(ana, three)

		if isOver(others)() {
			t.Error("the watch with another certificate has ended")
		}
		if code, text := asks(root, f.Hosts[1], http.MethodPost, pathRevocations+"/user/ana"); code != http.StatusOK {
			t.Fatalf("%d %s", code, text)
		}
		again := f.Caller(pki.User{Name: "ana", Role: pki.Viewer}) // at once
		time.Sleep(time.Second)
		for _, h := range f.Hosts {
			refused(other, h)
			if code, text := asks(again, h, http.MethodGet, pathNodes); code != http.StatusOK {
				t.Errorf("%s answers a new certificate with %d %s", h.Config.Node.Name, code, text)
			}
		}
		f.Within(time.Minute, "the other watch ends", isOver(others))
		if code, text := asks(root, three, http.MethodGet, pathRevocations); code != http.StatusOK || strings.Count(text, `"user":"ana"`) != 2 || !strings.Contains(text, `"author":"root"`) {
			t.Errorf("%d %s", code, text)
		}
		for path, want := range map[string]string{
			"/user/host-02": "picket delete node host-02",
			"/serial/" + pki.Serial(one.Loop.Fleet.Identity().Certificate.Leaf): "picket delete node host-01",
			"/serial/xyz": "hexadecimal",
			"/user/":      "1 to 64",
		} {
			if code, text := asks(root, one, http.MethodPost, pathRevocations+path); code != http.StatusBadRequest || !strings.Contains(text, want) {
				t.Errorf("%s: %d %s", path, code, text)
			}
		}
	})
}

// The machine that makes the new certificate has a clock behind that of the door that revoked the old ones: both answers tell when it will do.
func TestRevokedByAClockThatIsAhead(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		ahead := time.Now().UTC().Add(5 * time.Minute).Truncate(time.Second)
		w, err := objects.NewRevocation(pki.Revocation{User: "ana", Time: ahead})
		if err == nil {
			err = two.Do(func() error { return two.Loop.Commit([]cluster.Write{w}) })
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		began, from := time.Now(), "issued after "+ahead.Format(time.RFC3339)
		done, err := (&agent.Backend{Loop: one.Loop}).Revoke(t.Context(), api.Revocation{User: "ana"})
		if err != nil || !strings.Contains(done, from) || time.Since(began) > 2*time.Second {
			t.Errorf("after %s: %q, %v", time.Since(began), done, err)
		}
		early := f.Caller(pki.User{Name: "ana", Role: pki.Viewer})
		if code, text := asks(early, one, http.MethodGet, pathNodes); code != http.StatusUnauthorized || !strings.Contains(text, "issued after "+ahead.Format(time.RFC3339)) {
			t.Errorf("%d %s", code, text)
		}
		time.Sleep(time.Until(ahead.Add(time.Second)))
		late := f.Caller(pki.User{Name: "ana", Role: pki.Viewer})
		if code, text := asks(late, one, http.MethodGet, pathNodes); code != http.StatusOK {
			t.Errorf("%d %s", code, text)
		}
	})
}

func TestExpiredUser(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		ana := f.Caller(pki.User{Name: "ana", Role: pki.Viewer, Validity: time.Minute})
		watch := watches(ana, f.Hosts[0])
		f.Within(time.Hour, "the watch ends", isOver(watch))
		if late := time.Since(ana.Cert.NotAfter); late < 0 || late > 2*time.Second {
			t.Errorf("the watch ends %s after the certificate", late)
		}
		if code, text := asks(ana, f.Hosts[0], http.MethodGet, pathNodes); code != http.StatusUnauthorized || !strings.Contains(text, "expired on") {
			t.Errorf("%d %s", code, text)
		}
	})
}

// A host that was cut off learns what it missed before it answers; while it is alone it answers.
func TestAHostThatWasCutOffLearnsOfRevocations(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, three := f.Hosts[0], f.Hosts[2]
		root, ana := f.Caller(pki.User{Name: "root", Role: pki.Admin}), f.Caller(pki.User{Name: "ana", Role: pki.Viewer})
		f.Net.Partition([]string{"host-03"}, []string{"host-01", "host-02", "laptop"})
		time.Sleep(time.Minute)
		if code, text := asks(root, one, http.MethodPost, pathRevocations+"/user/ana"); code != http.StatusOK {
			t.Fatalf("%d %s", code, text)
		}
		time.Sleep(time.Hour)
		f.Net.Heal()
		if code, text := asks(ana, three, http.MethodGet, pathNodes); code != http.StatusUnauthorized {
			t.Errorf("the first answer is %d %s", code, text)
		}
		f.Within(time.Minute, "all are ready", f.AllReady)
		f.Net.Partition([]string{"host-03", "laptop"}, []string{"host-01", "host-02"})
		time.Sleep(time.Minute)
		bob := f.Caller(pki.User{Name: "bob", Role: pki.Viewer})
		for i, most := range []time.Duration{10 * time.Second, 100 * time.Millisecond, 100 * time.Millisecond} {
			began := time.Now()
			if code, text := asks(bob, three, http.MethodGet, pathNodes); code != http.StatusOK || time.Since(began) > most {
				t.Errorf("alone, request %d is answered with %d %s after %s", i, code, text, time.Since(began))
			}
		}
		f.Net.Heal()
		f.Within(time.Minute, "all are ready", f.AllReady)
	})
}

// A door renews its certificate: its objects are signed anew, nothing restarts, and the old certificate is worth nothing.
func TestARenewedCertificate(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(3)
		one, two := f.Hosts[0], f.Hosts[1]
		one.Apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {a: b}}")
		old, before := one.Loop.Fleet.Identity().Certificate, map[string]string{}
		for _, h := range f.Hosts {
			before[h.Config.Node.Name] = h.Running()[0].ID
		}
		thief := f.CallerWith(old)
		user := f.Caller(pki.User{Name: "ana", Role: pki.Viewer})
		watch := watches(user, one)
		time.Sleep(time.Minute)
		one.Certify(true)
		f.Within(10*time.Second, "the others know it", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.Loop.Fleet.Roster.Replaced("host-01", old.Leaf.NotBefore) })
		})
		f.Within(10*time.Second, "all is signed anew", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return len(h.Loop.Fleet.Store.Orphans()) == 0 })
		})
		o, _ := two.Loop.Store.Get("ConfigMap/default/settings")
		if o.Origin != "host-01" {
			t.Errorf("it was signed anew by %s", o.Origin)
		}
		if _, _, err := two.Loop.Fleet.Peer(old.Leaf); err == nil || !strings.Contains(err.Error(), "newer certificate") {
			t.Errorf("the old certificate: %v", err)
		}
		if code, text := asks(thief, two, http.MethodGet, "/api/v1/secrets"); code != http.StatusForbidden || !strings.Contains(text, "newer certificate") {
			t.Errorf("the old certificate: %d %s", code, text)
		}
		time.Sleep(time.Minute)
		for _, h := range f.Hosts {
			if now := h.Running(); len(now) != 1 || now[0].ID != before[h.Config.Node.Name] {
				t.Errorf("%s runs %+v", h.Config.Node.Name, now)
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
	agenttest.WithFleet(t, 5, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(5)
		one, four, five := f.Hosts[0], f.Hosts[3], f.Hosts[4]
		one.Fake.SetFail("start ", errors.New("exec format error"))
		five.Apply(strings.Replace(agenttest.WebUpdating("busybox:2", "2", `picket.io/progress-deadline: "30"`), "spec:\n", "spec:\n  minReadySeconds: 100\n", 1))
		f.Within(2*time.Minute, "host-01 is stuck", func() bool { return one.Own().Stuck })
		time.Sleep(time.Minute)
		generation := func() uint64 {
			o, _ := one.Loop.Store.Get("DaemonSet/default/web")
			return o.Version.Generation
		}
		before := generation()
		five.Certify(true)
		f.Within(time.Minute, "it is signed anew", func() bool { return generation() > before })
		time.Sleep(time.Hour)
		if !one.Own().Stuck || !four.Runs("busybox:1") {
			t.Errorf("the update goes on:%s", f.WhyNot("busybox:1"))
		}
	})
}

// Objects are signed anew some days before their signer's certificate ends.
func TestObjectsOutliveTheirSigner(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		three := f.Hosts[2]
		pair, err := f.Authority.IssueHost(pki.Host{Node: "host-03", Door: true, Validity: signer.ResignBefore + time.Hour}, time.Now())
		if err == nil {
			err = pki.HostKit{CA: f.Authority.TrustedPEM(), Pair: pair}.Write(three.Config.API.PKI, true)
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		three.Apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {a: b}}")
		origin := func() string {
			o, _ := f.Hosts[0].Loop.Store.Get("ConfigMap/default/settings")
			return o.Origin
		}
		time.Sleep(30 * time.Minute)
		if is := origin(); is != "host-03" {
			t.Errorf("it was signed anew by %s too early", is)
		}
		f.Within(time.Hour+30*time.Minute, "another door has signed it anew", func() bool { return origin() != "host-03" })
		writes := func() (n uint64) {
			for _, o := range f.Hosts[0].Loop.Store.All() {
				n += o.Version.Generation
			}
			return n
		}
		before := writes()
		time.Sleep(time.Hour)
		if n := writes() - before; n != 0 {
			t.Errorf("%d more were written", n)
		}
		auth := f.Hosts[0].Loop.Fleet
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
