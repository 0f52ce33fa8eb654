package agenttest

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

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

// QuickFleet has the files of picket init and picket join, with their default lifetimes. Its hosts run web, which uses the Secret used.
type QuickFleet struct {
	*TokenFleet
	Door       *FleetHost
	Containers string
	clocks     sync.Map // the ClockOffset of each host, by name
}

// SecretOf returns the manifest of a Secret with one key, value.
func SecretOf(name, value string) string {
	return "{apiVersion: v1, kind: Secret, metadata: {name: " + name + "}, stringData: {value: " + value + "}}"
}

// WebWithSecret is WebOf with variables from the Secret named used.
func WebWithSecret(image string) string {
	return strings.Replace(WebOf(image, ""), "{name: web, image", "{name: web, envFrom: [{secretRef: {name: used}}], image", 1)
}

// WithQuickFleet starts one door and some plain hosts. At the end, no container may have restarted.
func WithQuickFleet(t *testing.T, plain int, test func(t *testing.T, f *QuickFleet)) {
	WithFleet(t, 0, func(t *testing.T, fleet *Fleet) {
		f := &QuickFleet{TokenFleet: &TokenFleet{Fleet: fleet, Nat: fleet.Net.Host("nat")}}
		f.NewAuthority()
		f.Door = f.newHost("host-01", f.DoorKit("host-01"))
		for i := range plain {
			name := fmt.Sprintf("host-%02d", i+2)
			token := f.Token("")
			r, err := f.Enroll(token, name, NewHostKey())
			f.Must(err)
			f.newHost(name, &join.Founder{CA: r.Kit.CA, Cert: r.Kit.Pair.Cert, Key: r.Kit.Pair.Key, GossipKeys: r.Kit.Gossip.Text()})
			f.Must(f.Door.Delete(objects.ResourceSecrets, join.SecretNamespace, join.SecretName(token.ID())))
		}
		f.Door.Apply(SecretOf("used", "first"))
		f.Door.Apply(SecretOf("unused", "first"))
		f.Door.Apply(WebWithSecret("busybox:1"))
		time.Sleep(30 * time.Second)
		f.ExpectHealth()
		f.Containers = f.RunningContainers()
		test(t, f)
		if now := f.RunningContainers(); now != f.Containers {
			t.Errorf("the containers were %s, and are %s", f.Containers, now)
		}
	})
}

func (f *QuickFleet) NewAuthority() {
	f.Dir = f.T.TempDir()
	_, _, err := pki.InitFleet(f.Dir, "picket", fleetlevel.Known, time.Now())
	f.Must(err)
	f.ExtendRenewer()
}

// ExtendRenewer does what picket pki renewer does.
func (f *QuickFleet) ExtendRenewer() {
	_, _, err := pki.MakeAdmittingRenewer(f.Dir, pki.RenewerValidity, false, time.Now())
	f.Must(err)
	f.Authority, err = pki.ReadAuthority(f.Dir)
	f.Must(err)
}

func (f *QuickFleet) DoorKit(name string) *join.Founder {
	kit, err := join.IssueDoor(f.Dir, f.Authority, pki.Host{Node: name, Door: true}, time.Now())
	f.Must(err)
	return kit
}

func (f *QuickFleet) newHost(name string, files *join.Founder) *FleetHost {
	h := f.Prepare(name, false)
	h.Config.DataDir, h.Config.Cluster.GossipKeys = filepath.Join(h.Dir, "data"), h.PKIFile(pki.FileGossipKeys)
	h.PeerHandler = func(a *agent.Agent) http.Handler { return f.withClocks(h, a.PeerHandler()) }
	seeds := h.Config.Cluster.Join
	h.Config.Cluster.Join = nil
	f.Must(os.RemoveAll(h.Config.API.PKI))
	f.Hosts = append(f.Hosts, h)
	h.Boot()
	h.Config.Cluster.Join = seeds
	h.Enter(join.MembershipRequest{Founder: files})
	f.Within(time.Minute, "all are ready", f.AllReady)
	return h
}

// withClocks dates a host's responses as its clock would. Package cluster reads the common virtual clock, so the caller's offset counts too.
func (f *QuickFleet) withClocks(h *FleetHost, next http.Handler) http.Handler {
	f.clocks.Store(h.Config.Node.Name, &h.ClockOffset)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if caller, ok := f.clocks.Load(r.TLS.PeerCertificates[0].Subject.CommonName); ok {
			offset := time.Duration(h.ClockOffset.Load() - caller.(*atomic.Int64).Load())
			w.Header().Set("Date", time.Now().Add(offset).UTC().Format(http.TimeFormat))
		}
		next.ServeHTTP(w, r)
	})
}

// Enter does what picket init or picket join does.
func (h *FleetHost) Enter(r join.MembershipRequest) {
	h.T.Helper()
	_, err := h.Agent().Joining.Enter(h.T.Context(), r)
	MustSucceed(h.T, err)
	h.RestartAfter(func() error { return nil })
}

func (h *FleetHost) RestartAfter(change func() error) {
	h.T.Helper()
	h.Kill()
	MustSucceed(h.T, change())
	time.Sleep(time.Second)
	h.Boot()
}

func (f *QuickFleet) RunningContainers() (ids string) {
	for _, h := range f.Hosts {
		for _, c := range h.Running() {
			ids += fmt.Sprintf("%s:%s:%d ", h.Config.Node.Name, c.ID, c.CreatedAt.Unix())
		}
	}
	return ids
}

// StatusProblems returns the problems of hosts that picket status prints on a host.
func (h *Host) StatusProblems() []report.Problem {
	in := report.Input{Host: h.Config.Node.Name}
	for _, n := range core.ListCached[*corev1.Node](h.Loop.Env, nodes.Resource) {
		in.Nodes = append(in.Nodes, *n)
	}
	return report.Build(in).Problems
}

func (h *Host) StatusText() (text string) {
	for _, p := range h.StatusProblems() {
		text += fmt.Sprintf("%s %s: %s => %s\n", p.Reason, p.Hosts, p.Message, p.Command)
	}
	return text
}

// AwaitStatus waits until StatusText matches a regular expression.
func (h *Host) AwaitStatus(want string) {
	h.T.Helper()
	pattern := regexp.MustCompile(want)
	for began := time.Now(); !pattern.MatchString(h.StatusText()); h.After(time.Second) {
		if time.Since(began) > 2*time.Minute {
			h.T.Fatalf("%s, %s: want the status %q; got:\n%s", h.Config.Node.Name, time.Now().Format(time.DateOnly), want, h.StatusText())
		}
	}
}

func (f *QuickFleet) ExpectHealth() {
	f.T.Helper()
	f.Within(2*time.Minute, "all are ready", f.AllReady)
	for _, h := range f.Up() {
		h.AwaitStatus("^$")
	}
}

// ExpectReplication checks that a write of a door reaches all hosts.
func (f *QuickFleet) ExpectReplication(door *FleetHost) {
	f.T.Helper()
	door.Apply(SecretOf("used", fmt.Sprint("at", time.Now().UnixNano())))
	want, _ := door.Loop.Store.Get("Secret/default/used")
	f.Within(time.Minute, "a write reaches all hosts", func() bool {
		return f.Everywhere(func(h *FleetHost) bool {
			got, _ := h.Loop.Store.Get(want.Key)
			return bytes.Equal(got.Body, want.Body)
		})
	})
}
