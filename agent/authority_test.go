package agent

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// What was signed with certificates of an authority that is gone is signed anew, by doors and, what hosts say of themselves, by each
// host: a host that comes later gets all of it.
func TestAnAuthorityThatIsGone(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		f.add("plain", false)
		f.within(time.Minute, "all are ready", f.allReady)
		f.hosts[0].apply(webOf("busybox", ""))
		f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(3, 3) }) })
		f.changeAuthority(nil)
		f.within(3*time.Minute, "all is signed anew", func() bool {
			return f.everywhere(func(h *fleetHost) bool { return len(h.loop.Fleet.Store.Orphans()) == 0 })
		})
		for _, h := range f.hosts {
			if n := len(h.running()); n != 1 {
				t.Errorf("%s runs %d containers", h.cfg.Node.Name, n)
			}
		}
		f.add("late", true)
		f.within(20*time.Second, "a late host shows all hosts and runs all", func() bool {
			return f.allReady() && f.everywhere(func(h *fleetHost) bool { return h.webReady(4, 4) })
		})
	})
}

// changeAuthority gives a running fleet another authority as the manual says: hosts trust both, then get new certificates, then trust the
// new one alone. A host that is down gets nothing; between is called after each step.
func (f *testFleet) changeAuthority(between func(step int)) {
	f.t.Helper()
	next, err := pki.NewAuthority("picket", time.Now())
	if err != nil {
		f.t.Fatal(err)
	}
	both := append(f.authority.TrustedPEM(), next.TrustedPEM()...)
	for i, step := range []struct {
		by *pki.Authority
		ca []byte
	}{{f.authority, both}, {next, both}, {next, next.TrustedPEM()}} {
		for _, h := range f.up() {
			p, err := step.by.IssueHost(pki.Host{Node: h.cfg.Node.Name, Door: h.cfg.Node.Name != "plain"}, time.Now())
			if err == nil {
				err = pki.HostKit{CA: step.ca, Pair: p}.Write(h.cfg.API.PKI, true)
			}
			if err != nil {
				f.t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
		}
		time.Sleep(30 * time.Second)
		if between != nil {
			between(i)
		}
	}
	f.authority = next
}

// holds is everything that users have put into a fleet, as a host shows it: also the labels, taints and cordons of hosts. Which authorities
// a host trusts changes with its files.
func (h *fleetHost) holds() string {
	var text strings.Builder
	for _, resource := range append(slices.SortedFunc(maps.Values(objects.Resources), func(a, b schema.GroupResource) int { return strings.Compare(a.String(), b.String()) }), objects.ResourceRevisions) {
		for _, o := range core.ListCached[api.Object](h.loop.Env, resource) {
			o := o.DeepCopyObject().(api.Object)
			o.SetResourceVersion("")
			switch o := o.(type) {
			case *appsv1.DaemonSet:
				o.Status = appsv1.DaemonSetStatus{}
			case *corev1.Node:
				o.Status = corev1.NodeStatus{}
				delete(o.Annotations, pki.AnnotationAuthorities)
				delete(o.Annotations, pki.AnnotationCertifiedBy)
			}
			b, err := json.Marshal(o)
			if err != nil {
				h.t.Fatal(err)
			}
			fmt.Fprintf(&text, "%s %s\n", resource, b)
		}
	}
	return text.String()
}

// What the fleet has is there when all agents, and then all hosts, have started again after its authority was changed.
func TestAllIsThereAfterTheAuthorityChanged(t *testing.T) {
	longtest.SkipIfShort(t)
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		f.add("plain", false)
		f.within(time.Minute, "all are ready", f.allReady)
		one := f.hosts[0]
		one.apply(webOf("busybox", ""))
		one.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {a: b}}")
		one.apply("{apiVersion: v1, kind: Secret, metadata: {name: password}, data: {a: Yg==}}")
		f.within(time.Minute, "web runs before a host is tainted", func() bool { return one.webReady(4, 4) })
		for i, change := range []func(*corev1.Node){
			func(n *corev1.Node) { n.Labels["rack"] = "r1" },
			func(n *corev1.Node) { n.Spec.Unschedulable = true },
			func(n *corev1.Node) {
				n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: "dedicated", Value: "db", Effect: corev1.TaintEffectNoSchedule})
			},
			func(n *corev1.Node) { n.Labels["rack"], n.Annotations = "r2", map[string]string{"owner": "ana"} },
		} {
			if err := one.changeNodeOf(f.hosts[i].cfg.Node.Name, change); err != nil {
				t.Fatal(err)
			}
		}
		settled := func(want string) func() bool {
			return func() bool { // nothing was orphaned either
				return f.allReady() && f.everywhere(func(h *fleetHost) bool { return len(h.running()) == 1 && h.holds() == want })
			}
		}
		f.within(time.Minute, "all hosts show the same", func() bool { return settled(one.holds())() })
		before := one.holds()
		if strings.Count(before, "\n") != 11 || !strings.Contains(before, "dedicated") || !strings.Contains(before, "unschedulable") {
			t.Fatalf("the fleet has\n%s", before)
		}
		f.changeAuthority(func(step int) { // a host may crash in the middle
			f.hosts[step].kill()
			f.hosts[step].boot()
		})
		f.within(time.Minute, "nothing changes", settled(before))
		for _, restart := range []struct {
			what string
			end  func(*fleetHost)
		}{{"all agents", (*fleetHost).kill}, {"all hosts", (*fleetHost).powerCut}} {
			for _, h := range f.hosts {
				restart.end(h)
			}
			for _, h := range f.hosts {
				h.boot()
			}
			f.within(2*time.Minute, "all is there after a restart of "+restart.what, settled(before))
		}
	})
}

func TestWhoMayWriteWhat(t *testing.T) {
	door, plain := cluster.Signer{Node: "door", Door: true}, cluster.Signer{Node: "plain"}
	for _, c := range []struct {
		by  cluster.Signer
		key string
		may bool
	}{
		{door, "DaemonSet/default/web", true},
		{door, nodes.Key("door"), true},
		{door, nodes.Key("plain"), false},
		{door, "Node//plain", true},
		{plain, "DaemonSet/default/web", false},
		{plain, "Job/default/once", false},
		{plain, nodes.Key("plain"), true},
		{plain, nodes.Key("door"), false},
		{plain, nodes.Key("plain/other"), false},
		{plain, nodes.Key(""), false},
		{plain, "Host/default/plain", false},
		{plain, "Node//plain", false},
		{plain, "", false},
	} {
		if err := fleet.CheckPermitted(c.by, c.key); (err == nil) != c.may {
			t.Errorf("%s writes %q: %v", c.by.Node, c.key, err)
		}
	}
}
