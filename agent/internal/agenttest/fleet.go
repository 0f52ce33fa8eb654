package agenttest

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

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/testkit/simtest"
	"github.com/picketd/picket/runtime/runtimetest"
)

// Fleet is whole agents, each on a containerd in memory, that meet over a network in memory, in virtual time.
type Fleet struct {
	T         *testing.T
	Net       *clustertest.Network
	Authority *pki.Authority
	Hosts     []*FleetHost
	Audit     *slog.Logger // receives the audit log of the hosts that start from now on
	// PeersRefused makes the API of each host refuse replication.
	PeersRefused atomic.Bool
}

// FleetHost is one of them.
type FleetHost struct {
	*Host
	Fleet   *Fleet
	Machine *clustertest.Host
	End     func() // nil when it is down

	PeerHandler func(*agent.Agent) http.Handler // called at every start
}

// WithFleet runs f in virtual time with a new fleet of n doors that are ready and know each other.
func WithFleet(t *testing.T, n int, f func(t *testing.T, f *Fleet)) {
	t.Helper()
	WithFleetAt(t, fleetlevel.Known, n, f)
}

// WithFleetAt is WithFleet for a test of an upgrade. The fleet's authority is from the release of a level.
func WithFleetAt(t *testing.T, level uint, n int, f func(t *testing.T, f *Fleet)) {
	t.Helper()
	simtest.RunHosts(t, func(t *testing.T) {
		authority, _, err := pki.InitFleet(t.TempDir(), "picket", level, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		fleet := &Fleet{T: t, Net: clustertest.NewNetwork(1), Authority: authority, Audit: slog.New(slog.DiscardHandler)}
		fleet.Net.SetFaults(clustertest.Faults{Delay: time.Millisecond, Jitter: time.Millisecond})
		defer func() {
			for _, h := range fleet.Hosts {
				h.Kill()
			}
			time.Sleep(time.Minute) // memberlist's last probes
		}()
		for i := range n {
			fleet.Add(fmt.Sprintf("host-%02d", i+1), true)
		}
		fleet.Within(time.Minute, "all hosts are ready everywhere", fleet.AllReady)
		fleet.Within(time.Minute, "all hosts have the fleet's level", func() bool {
			return fleet.Everywhere(func(h *FleetHost) bool { return h.Loop.Fleet.StoredLevel() >= min(level, fleetlevel.Known) })
		})
		f(t, fleet)
	})
}

// Add starts a host that joins at the first one.
func (f *Fleet) Add(name string, door bool) *FleetHost {
	f.T.Helper()
	h := f.Prepare(name, door)
	f.Hosts = append(f.Hosts, h)
	h.Boot()
	return h
}

// Prepare makes a host that is not started yet.
func (f *Fleet) Prepare(name string, door bool) *FleetHost {
	f.T.Helper()
	h := &FleetHost{Host: NewHost(f.T), Fleet: f, Machine: f.Net.Host(name), PeerHandler: (*agent.Agent).PeerHandler}
	h.Config.Node.Name, h.Config.Node.Labels = name, map[string]string{"disktype": "ssd"}
	h.Config.Cluster.Bind = "0.0.0.0:9745"
	if len(f.Hosts) > 0 {
		h.Config.Cluster.Join = []string{f.Hosts[0].Machine.Addr().String() + ":9745"}
	}
	h.Certify(door)
	return h
}

// GrowTo has a fleet of one grow to n hosts, on a network that loses packets, and returns how long it took them to know each other.
func (f *Fleet) GrowTo(n int) time.Duration {
	f.T.Helper()
	f.Net.SetFaults(clustertest.Faults{Loss: 0.05, Reorder: 0.2, ReorderBy: 20 * time.Millisecond, Delay: time.Millisecond, Jitter: 2 * time.Millisecond})
	for i := 1; i < n; i++ {
		f.Add(fmt.Sprintf("host-%02d", i+1), true)
	}
	return f.Within(time.Minute, "all hosts are ready everywhere", f.AllReady)
}

func (h *FleetHost) Certify(door bool) {
	h.T.Helper()
	pair, err := h.Fleet.Authority.IssueHost(pki.Host{Node: h.Config.Node.Name, Door: door}, time.Now())
	if err == nil {
		err = pki.HostKit{CA: h.Fleet.Authority.TrustedPEM(), Pair: pair}.Write(h.Config.API.PKI, true)
	}
	if err != nil {
		h.T.Fatal(err)
	}
}

// Boot starts the agent and lets it join.
func (h *FleetHost) Boot() {
	h.T.Helper()
	p := h.PlatformOn(h.Machine)
	p.PeerHandler = func(a *agent.Agent) http.Handler {
		next := h.PeerHandler(a)
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if h.Fleet.PeersRefused.Load() {
				http.Error(w, "refused by the test", http.StatusServiceUnavailable)
				return
			}
			next.ServeHTTP(w, r)
		})
	}
	h.bootOn(p, h.Fleet.Audit.Handler())
	h.End = func() {
		h.Stop()
		h.End = nil
	}
}

// Kill ends the agent without a word to anybody.
func (h *FleetHost) Kill() {
	if h.End != nil {
		h.End()
	}
}

// Leave does what picket leave does.
func (h *FleetHost) Leave() {
	h.T.Helper()
	if err := h.Do(func() error { h.Loop.Hosts.Leaving = true; h.Loop.Hosts.UpdateRemoved(); return nil }); err != nil {
		h.T.Fatal(err)
	}
	h.After(time.Minute)
	if err := h.Loop.Fleet.AnnounceLeave(h.T.Context()); err != nil {
		h.T.Fatal(err)
	}
	h.Kill()
}

// PowerCut also ends its containers.
func (h *FleetHost) PowerCut() {
	h.Kill()
	h.Fake = runtimetest.NewFake()
}

// Within waits in virtual time. It checks only while all hosts are idle, so that it never sees a half-applied change.
func (f *Fleet) Within(limit time.Duration, what string, ok func() bool) time.Duration {
	f.T.Helper()
	began := time.Now()
	for synctest.Wait(); !ok(); synctest.Wait() {
		if time.Since(began) > limit {
			f.T.Fatalf("not within %s: %s\n%s", limit, what, f.Report())
		}
		time.Sleep(20 * time.Millisecond)
	}
	return time.Since(began)
}

func (f *Fleet) Report() string {
	var text strings.Builder
	for _, h := range f.Up() {
		fmt.Fprintf(&text, "%s: nodes", h.Config.Node.Name)
		for _, n := range core.ListCached[*corev1.Node](h.Loop.Env, nodes.Resource) {
			fmt.Fprintf(&text, " %s=%s", n.Name, ConditionOf(n, corev1.NodeReady).Status)
		}
		fmt.Fprintf(&text, "; pods %s\n", PodNames(h.Pods()))
	}
	return text.String()
}

func (f *Fleet) Up() []*FleetHost {
	return slices.DeleteFunc(slices.Clone(f.Hosts), func(h *FleetHost) bool { return h.End == nil })
}

func (f *Fleet) Everywhere(ok func(h *FleetHost) bool) bool {
	return !slices.ContainsFunc(f.Up(), func(h *FleetHost) bool { return !ok(h) })
}

func (h *FleetHost) NodeReady(name string) corev1.ConditionStatus {
	o, ok := h.Loop.Cache.Get(nodes.Resource, "", name)
	if !ok {
		return "none"
	}
	return ConditionOf(o.(*corev1.Node), corev1.NodeReady).Status
}

// AllReady reports whether all running hosts show each other as Ready, and have each other's current Report. Ready alone may date from
// before a restart.
func (f *Fleet) AllReady() bool {
	return f.Everywhere(func(h *FleetHost) bool {
		return f.Everywhere(func(o *FleetHost) bool {
			return h.NodeReady(o.Config.Node.Name) == corev1.ConditionTrue && h.hasReportOf(o)
		})
	})
}

func (h *FleetHost) hasReportOf(o *FleetHost) bool {
	got, _ := h.Loop.Store.Get(nodes.Key(o.Config.Node.Name))
	want, _ := o.Loop.Store.Get(nodes.Key(o.Config.Node.Name))
	return got.Version.Hash == want.Version.Hash
}

// StatusesArrived reports whether all running hosts have each other's current status of the DaemonSet web. A test needs that before it
// asks one host about what it has observed on another.
func (f *Fleet) StatusesArrived() bool {
	return f.Everywhere(func(o *FleetHost) bool {
		want, _ := o.Loop.Fleet.Statuses.Get(o.Config.Node.Name, Web.String())
		return f.Everywhere(func(h *FleetHost) bool {
			got, _ := h.Loop.Fleet.Statuses.Get(o.Config.Node.Name, Web.String())
			return bytes.Equal(got.Body, want.Body)
		})
	})
}

// WebReady says whether a host shows the DaemonSet web with so many ready pods of so many, and the pods.
func (h *FleetHost) WebReady(ready, desired int32) bool {
	o, ok := h.Loop.Cache.Get(objects.ResourceDaemonSets, "default", "web")
	if !ok {
		return false
	}
	s := h.DaemonSet("web").Status
	return o != nil && s.DesiredNumberScheduled == desired && s.NumberReady == ready && len(h.Pods()) == int(desired)
}

func (f *Fleet) Named(name string) *FleetHost {
	for _, h := range f.Hosts {
		if h.Config.Node.Name == name {
			return h
		}
	}
	f.T.Fatalf("there is no %s", name)
	return nil
}

func (h *FleetHost) OwnPod() *corev1.Pod {
	h.T.Helper()
	for _, p := range h.Pods() {
		if p.Spec.NodeName == h.Config.Node.Name {
			return p
		}
	}
	h.T.Fatalf("%s has no pod of its own", h.Config.Node.Name)
	return nil
}

// ChangeNodeOf writes a Node, of any host, through this one.
func (h *FleetHost) ChangeNodeOf(name string, change func(*corev1.Node)) error {
	h.T.Helper()
	o, ok := h.Loop.Cache.Get(nodes.Resource, "", name)
	if !ok {
		h.T.Fatalf("%s does not show %s", h.Config.Node.Name, name)
	}
	n := o.(*corev1.Node).DeepCopy()
	change(n)
	_, err := h.Write(cache.Write{Resource: nodes.Resource, Name: name, Object: n, ResourceVersion: n.ResourceVersion})
	return err
}

// NamesOf returns the names of hosts.
func NamesOf(hosts []*FleetHost) []string {
	var list []string
	for _, h := range hosts {
		list = append(list, h.Config.Node.Name)
	}
	return list
}
