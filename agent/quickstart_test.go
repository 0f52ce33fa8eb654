package agent

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/join"
)

// quickFleet has the files of picket init and picket join, with their default lifetimes. Its hosts run web, which uses the Secret used.
type quickFleet struct {
	*tokenFleet
	door       *fleetHost
	containers string
	clocks     sync.Map // the clockOffset of each host, by name
}

func secretOf(name, value string) string {
	return "{apiVersion: v1, kind: Secret, metadata: {name: " + name + "}, stringData: {value: " + value + "}}"
}

func webWithSecret(image string) string {
	return strings.Replace(webOf(image, ""), "{name: web, image", "{name: web, envFrom: [{secretRef: {name: used}}], image", 1)
}

// withQuickFleet starts one door and some plain hosts. At the end, no container may have restarted.
func withQuickFleet(t *testing.T, plain int, test func(t *testing.T, f *quickFleet)) {
	withFleet(t, 0, func(t *testing.T, fleet *testFleet) {
		f := &quickFleet{tokenFleet: &tokenFleet{testFleet: fleet, nat: fleet.net.Host("nat")}}
		f.newAuthority()
		f.door = f.newHost("host-01", f.doorKit("host-01"))
		for i := range plain {
			name := fmt.Sprintf("host-%02d", i+2)
			token := f.token("")
			r, err := f.enroll(token, name, newHostKey())
			f.must(err)
			f.newHost(name, &join.Founder{CA: r.Kit.CA, Cert: r.Kit.Pair.Cert, Key: r.Kit.Pair.Key, GossipKeys: r.Kit.Gossip.Text()})
			f.must(f.door.delete(objects.ResourceSecrets, join.SecretNamespace, join.SecretName(token.ID())))
		}
		f.door.apply(secretOf("used", "first"))
		f.door.apply(secretOf("unused", "first"))
		f.door.apply(webWithSecret("busybox:1"))
		time.Sleep(30 * time.Second)
		f.expectHealth()
		f.containers = f.runningContainers()
		test(t, f)
		if now := f.runningContainers(); now != f.containers {
			t.Errorf("the containers were %s, and are %s", f.containers, now)
		}
	})
}

func (f *quickFleet) newAuthority() {
	f.dir = f.t.TempDir()
	_, _, err := pki.InitFleet(f.dir, "picket", fleetlevel.Known, time.Now())
	f.must(err)
	f.extendRenewer()
}

// extendRenewer does what picket pki renewer does.
func (f *quickFleet) extendRenewer() {
	_, _, err := pki.MakeAdmittingRenewer(f.dir, pki.RenewerValidity, false, time.Now())
	f.must(err)
	f.authority, err = pki.ReadAuthority(f.dir)
	f.must(err)
}

func (f *quickFleet) doorKit(name string) *join.Founder {
	kit, err := join.IssueDoor(f.dir, f.authority, pki.Host{Node: name, Door: true}, time.Now())
	f.must(err)
	return kit
}

func (f *quickFleet) newHost(name string, files *join.Founder) *fleetHost {
	h := f.prepare(name, false)
	h.cfg.DataDir, h.cfg.Cluster.GossipKeys = filepath.Join(h.dir, "data"), h.pkiFile(pki.FileGossipKeys)
	h.peerHandler = func(a *Agent) http.Handler { return f.withClocks(h, a.peerHandler()) }
	seeds := h.cfg.Cluster.Join
	h.cfg.Cluster.Join = nil
	f.must(os.RemoveAll(h.cfg.API.PKI))
	f.hosts = append(f.hosts, h)
	h.boot()
	h.cfg.Cluster.Join = seeds
	h.enter(join.MembershipRequest{Founder: files})
	f.within(time.Minute, "all are ready", f.allReady)
	return h
}

// withClocks dates a host's responses as its clock would. Package cluster reads the common virtual clock, so the caller's offset counts too.
func (f *quickFleet) withClocks(h *fleetHost, next http.Handler) http.Handler {
	f.clocks.Store(h.cfg.Node.Name, &h.clockOffset)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if caller, ok := f.clocks.Load(r.TLS.PeerCertificates[0].Subject.CommonName); ok {
			offset := time.Duration(h.clockOffset.Load() - caller.(*atomic.Int64).Load())
			w.Header().Set("Date", time.Now().Add(offset).UTC().Format(http.TimeFormat))
		}
		next.ServeHTTP(w, r)
	})
}

// enter does what picket init or picket join does.
func (h *fleetHost) enter(r join.MembershipRequest) {
	h.t.Helper()
	_, err := h.agent().joining.Enter(h.t.Context(), r)
	mustSucceed(h.t, err)
	h.restartAfter(func() error { return nil })
}

func (h *fleetHost) restartAfter(change func() error) {
	h.t.Helper()
	h.kill()
	mustSucceed(h.t, change())
	time.Sleep(time.Second)
	h.boot()
}

func (f *quickFleet) runningContainers() (ids string) {
	for _, h := range f.hosts {
		for _, c := range h.running() {
			ids += fmt.Sprintf("%s:%s:%d ", h.cfg.Node.Name, c.ID, c.CreatedAt.Unix())
		}
	}
	return ids
}

// statusProblems returns the problems of hosts that picket status prints on a host.
func (h *testHost) statusProblems() []report.Problem {
	in := report.Input{Host: h.cfg.Node.Name}
	for _, n := range core.ListCached[*corev1.Node](h.loop.Env, nodes.Resource) {
		in.Nodes = append(in.Nodes, *n)
	}
	return report.Build(in).Problems
}

func (h *testHost) statusText() (text string) {
	for _, p := range h.statusProblems() {
		text += fmt.Sprintf("%s %s: %s => %s\n", p.Reason, p.Hosts, p.Message, p.Command)
	}
	return text
}

// awaitStatus waits until statusText matches a regular expression.
func (h *testHost) awaitStatus(want string) {
	h.t.Helper()
	pattern := regexp.MustCompile(want)
	for began := time.Now(); !pattern.MatchString(h.statusText()); h.after(time.Second) {
		if time.Since(began) > 2*time.Minute {
			h.t.Fatalf("%s, %s: want the status %q; got:\n%s", h.cfg.Node.Name, time.Now().Format(time.DateOnly), want, h.statusText())
		}
	}
}

func (f *quickFleet) expectHealth() {
	f.t.Helper()
	f.within(2*time.Minute, "all are ready", f.allReady)
	for _, h := range f.up() {
		h.awaitStatus("^$")
	}
}

// expectReplication checks that a write of a door reaches all hosts.
func (f *quickFleet) expectReplication(door *fleetHost) {
	f.t.Helper()
	door.apply(secretOf("used", fmt.Sprint("at", time.Now().UnixNano())))
	want, _ := door.loop.Store.Get("Secret/default/used")
	f.within(time.Minute, "a write reaches all hosts", func() bool {
		return f.everywhere(func(h *fleetHost) bool {
			got, _ := h.loop.Store.Get(want.Key)
			return bytes.Equal(got.Body, want.Body)
		})
	})
}
