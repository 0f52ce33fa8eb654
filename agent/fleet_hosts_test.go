package agent

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/runtime/runtimetest"
)

// testFleet is whole agents, each on a containerd in memory, that meet over a network in memory, in virtual time.
type testFleet struct {
	t         *testing.T
	net       *clustertest.Network
	authority *pki.Authority
	hosts     []*fleetHost
	audit     *slog.Logger // receives the audit log of the hosts that start from now on
	// peersRefused makes the API of each host refuse replication.
	peersRefused atomic.Bool
}

// fleetHost is one of them.
type fleetHost struct {
	*testHost
	f       *testFleet
	machine *clustertest.Host
	end     func() // nil when it is down

	peerHandler func(*Agent) http.Handler // called at every start
}

func withFleet(t *testing.T, n int, f func(t *testing.T, f *testFleet)) {
	t.Helper()
	simtest.RunHosts(t, func(t *testing.T) {
		authority, err := pki.NewAuthority("picket", time.Now())
		if err != nil {
			t.Fatal(err)
		}
		fleet := &testFleet{t: t, net: clustertest.NewNetwork(1), authority: authority, audit: slog.New(slog.DiscardHandler)}
		fleet.net.SetFaults(clustertest.Faults{Delay: time.Millisecond, Jitter: time.Millisecond})
		defer func() {
			for _, h := range fleet.hosts {
				h.kill()
			}
			time.Sleep(time.Minute) // memberlist's last probes
		}()
		for i := range n {
			fleet.add(fmt.Sprintf("host-%02d", i+1), true)
		}
		fleet.within(time.Minute, "all hosts are ready everywhere", fleet.allReady)
		f(t, fleet)
	})
}

// add starts a host that joins at the first one.
func (f *testFleet) add(name string, door bool) *fleetHost {
	f.t.Helper()
	h := f.prepare(name, door)
	f.hosts = append(f.hosts, h)
	h.boot()
	return h
}

// prepare makes a host that is not started yet.
func (f *testFleet) prepare(name string, door bool) *fleetHost {
	f.t.Helper()
	h := &fleetHost{testHost: newTestHost(f.t), f: f, machine: f.net.Host(name), peerHandler: (*Agent).peerHandler}
	h.cfg.Node.Name, h.cfg.Node.Labels = name, map[string]string{"disktype": "ssd"}
	h.cfg.Cluster.Bind = "0.0.0.0:9745"
	if len(f.hosts) > 0 {
		h.cfg.Cluster.Join = []string{f.hosts[0].machine.Addr().String() + ":9745"}
	}
	h.certify(door)
	return h
}

// growTo has a fleet of one grow to n hosts, on a network that loses packets, and returns how long it took them to know each other.
func (f *testFleet) growTo(n int) time.Duration {
	f.t.Helper()
	f.net.SetFaults(clustertest.Faults{Loss: 0.05, Reorder: 0.2, ReorderBy: 20 * time.Millisecond, Delay: time.Millisecond, Jitter: 2 * time.Millisecond})
	for i := 1; i < n; i++ {
		f.add(fmt.Sprintf("host-%02d", i+1), true)
	}
	return f.within(time.Minute, "all hosts are ready everywhere", f.allReady)
}

func (h *fleetHost) certify(door bool) {
	h.t.Helper()
	pair, err := h.f.authority.IssueHost(pki.Host{Node: h.cfg.Node.Name, Door: door}, time.Now())
	if err == nil {
		err = pki.HostKit{CA: h.f.authority.TrustedPEM(), Pair: pair}.Write(h.cfg.API.PKI, true)
	}
	if err != nil {
		h.t.Fatal(err)
	}
}

// boot starts the agent and lets it join.
func (h *fleetHost) boot() {
	h.t.Helper()
	p := h.platformOn(h.machine)
	p.peerHandler = func(a *Agent) http.Handler {
		next := h.peerHandler(a)
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if h.f.peersRefused.Load() {
				http.Error(w, "refused by the test", http.StatusServiceUnavailable)
				return
			}
			next.ServeHTTP(w, r)
		})
	}
	h.bootOn(p, h.f.audit.Handler())
	h.end = func() {
		h.stop()
		h.end = nil
	}
}

// kill ends the agent without a word to anybody.
func (h *fleetHost) kill() {
	if h.end != nil {
		h.end()
	}
}

// leave does what picket leave does.
func (h *fleetHost) leave() {
	h.t.Helper()
	if err := h.do(func() error { h.loop.hosts.Leaving = true; h.loop.hosts.UpdateRemoved(); return nil }); err != nil {
		h.t.Fatal(err)
	}
	h.after(time.Minute)
	if err := h.loop.Fleet.AnnounceLeave(h.t.Context()); err != nil {
		h.t.Fatal(err)
	}
	h.kill()
}

// powerCut also ends its containers.
func (h *fleetHost) powerCut() {
	h.kill()
	h.fake = runtimetest.NewFake()
}

// within waits in virtual time. It checks only while all hosts are idle, so that it never sees a half-applied change.
func (f *testFleet) within(limit time.Duration, what string, ok func() bool) time.Duration {
	f.t.Helper()
	began := time.Now()
	for synctest.Wait(); !ok(); synctest.Wait() {
		if time.Since(began) > limit {
			f.t.Fatalf("not within %s: %s\n%s", limit, what, f.report())
		}
		time.Sleep(20 * time.Millisecond)
	}
	return time.Since(began)
}

func (f *testFleet) report() string {
	var text strings.Builder
	for _, h := range f.up() {
		fmt.Fprintf(&text, "%s: nodes", h.cfg.Node.Name)
		for _, n := range core.ListCached[*corev1.Node](h.loop.Env, nodes.Resource) {
			fmt.Fprintf(&text, " %s=%s", n.Name, conditionOf(n, corev1.NodeReady).Status)
		}
		fmt.Fprintf(&text, "; pods %s\n", names(h.pods()))
	}
	return text.String()
}

func (f *testFleet) up() []*fleetHost {
	return slices.DeleteFunc(slices.Clone(f.hosts), func(h *fleetHost) bool { return h.end == nil })
}

func (f *testFleet) everywhere(ok func(h *fleetHost) bool) bool {
	return !slices.ContainsFunc(f.up(), func(h *fleetHost) bool { return !ok(h) })
}

func (h *fleetHost) nodeReady(name string) corev1.ConditionStatus {
	o, ok := h.loop.Cache.Get(nodes.Resource, "", name)
	if !ok {
		return "none"
	}
	return conditionOf(o.(*corev1.Node), corev1.NodeReady).Status
}

// allReady reports whether all running hosts show each other as Ready, and have each other's current Report. Ready alone may date from
// before a restart.
func (f *testFleet) allReady() bool {
	return f.everywhere(func(h *fleetHost) bool {
		return f.everywhere(func(o *fleetHost) bool {
			return h.nodeReady(o.cfg.Node.Name) == corev1.ConditionTrue && h.hasReportOf(o)
		})
	})
}

func (h *fleetHost) hasReportOf(o *fleetHost) bool {
	got, _ := h.loop.Store.Get(nodes.Key(o.cfg.Node.Name))
	want, _ := o.loop.Store.Get(nodes.Key(o.cfg.Node.Name))
	return got.Version.Hash == want.Version.Hash
}

// statusesArrived reports whether all running hosts have each other's current status of the DaemonSet web. A test needs that before it
// asks one host about what it has observed on another.
func (f *testFleet) statusesArrived() bool {
	return f.everywhere(func(o *fleetHost) bool {
		want, _ := o.loop.Fleet.Statuses.Get(o.cfg.Node.Name, web.String())
		return f.everywhere(func(h *fleetHost) bool {
			got, _ := h.loop.Fleet.Statuses.Get(o.cfg.Node.Name, web.String())
			return bytes.Equal(got.Body, want.Body)
		})
	})
}

// webReady says whether a host shows the DaemonSet web with so many ready pods of so many, and the pods.
func (h *fleetHost) webReady(ready, desired int32) bool {
	o, ok := h.loop.Cache.Get(objects.ResourceDaemonSets, "default", "web")
	if !ok {
		return false
	}
	s := h.daemonSet("web").Status
	return o != nil && s.DesiredNumberScheduled == desired && s.NumberReady == ready && len(h.pods()) == int(desired)
}

func (f *testFleet) named(name string) *fleetHost {
	for _, h := range f.hosts {
		if h.cfg.Node.Name == name {
			return h
		}
	}
	f.t.Fatalf("there is no %s", name)
	return nil
}

func (h *fleetHost) ownPod() *corev1.Pod {
	h.t.Helper()
	for _, p := range h.pods() {
		if p.Spec.NodeName == h.cfg.Node.Name {
			return p
		}
	}
	h.t.Fatalf("%s has no pod of its own", h.cfg.Node.Name)
	return nil
}

// changeNodeOf writes a Node, of any host, through this one.
func (h *fleetHost) changeNodeOf(name string, change func(*corev1.Node)) error {
	h.t.Helper()
	o, ok := h.loop.Cache.Get(nodes.Resource, "", name)
	if !ok {
		h.t.Fatalf("%s does not show %s", h.cfg.Node.Name, name)
	}
	n := o.(*corev1.Node).DeepCopy()
	change(n)
	_, err := h.write(api.Write{Resource: nodes.Resource, Name: name, Object: n, ResourceVersion: n.ResourceVersion})
	return err
}

func namesOf(hosts []*fleetHost) []string {
	var list []string
	for _, h := range hosts {
		list = append(list, h.cfg.Node.Name)
	}
	return list
}
