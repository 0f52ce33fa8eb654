package trust

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// What was signed with certificates of an authority that is gone is signed anew, by doors and, what hosts say of themselves, by each
// host: a host that comes later gets all of it.
func TestAnAuthorityThatIsGone(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.Add("plain", false)
		f.Within(time.Minute, "all are ready", f.AllReady)
		f.Hosts[0].Apply(agenttest.WebOf("busybox", ""))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		f.ChangeAuthority(nil)
		f.Within(3*time.Minute, "all is signed anew", func() bool {
			return f.Everywhere(func(h *agenttest.FleetHost) bool { return len(h.Loop.Fleet.Store.Orphans()) == 0 })
		})
		for _, h := range f.Hosts {
			if n := len(h.Running()); n != 1 {
				t.Errorf("%s runs %d containers", h.Config.Node.Name, n)
			}
		}
		f.Add("late", true)
		f.Within(20*time.Second, "a late host shows all hosts and runs all", func() bool {
			return f.AllReady() && f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(4, 4) })
		})
	})
}

// holds is everything that users have put into a fleet, as a host shows it: also the labels, taints and cordons of hosts. Which authorities
// a host trusts changes with its files.
func holds(h *agenttest.FleetHost) string {
	var text strings.Builder
	for _, resource := range append(slices.SortedFunc(maps.Values(objects.Resources), func(a, b schema.GroupResource) int { return strings.Compare(a.String(), b.String()) }), objects.ResourceRevisions) {
		for _, o := range core.ListCached[cache.Object](h.Loop.Env, resource) {
			o := o.DeepCopyObject().(cache.Object)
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
				h.T.Fatal(err)
			}
			fmt.Fprintf(&text, "%s %s\n", resource, b)
		}
	}
	return text.String()
}

var privateObject = regexp.MustCompile(`(?m)^(secrets|configmaps) .*"name":"(password|settings)".*\n`)

// visibleOn returns a door's result of holds, without what a plain host does not get.
func visibleOn(h *agenttest.FleetHost, onDoor string) string {
	if h.Loop.Fleet.SelfIsDoor() {
		return onDoor
	}
	return privateObject.ReplaceAllString(onDoor, "")
}

// What the fleet has is there when all agents, and then all hosts, have started again after its authority was changed.
func TestAllIsThereAfterTheAuthorityChanged(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		f.Add("plain", false)
		f.Within(time.Minute, "all are ready", f.AllReady)
		one := f.Hosts[0]
		one.Apply(agenttest.WebOf("busybox", ""))
		one.Apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {a: b}}")
		one.Apply("{apiVersion: v1, kind: Secret, metadata: {name: password}, data: {a: Yg==}}")
		f.Within(time.Minute, "web runs before a host is tainted", func() bool { return one.WebReady(4, 4) })
		for i, change := range []func(*corev1.Node){
			func(n *corev1.Node) { n.Labels["rack"] = "r1" },
			func(n *corev1.Node) { n.Spec.Unschedulable = true },
			func(n *corev1.Node) {
				n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: "dedicated", Value: "db", Effect: corev1.TaintEffectNoSchedule})
			},
			func(n *corev1.Node) { n.Labels["rack"], n.Annotations = "r2", map[string]string{"owner": "ana"} },
		} {
			if err := one.ChangeNodeOf(f.Hosts[i].Config.Node.Name, change); err != nil {
				t.Fatal(err)
			}
		}
		settled := func(want string) func() bool {
			return func() bool { // nothing was orphaned either
				return f.AllReady() && f.Everywhere(func(h *agenttest.FleetHost) bool { return len(h.Running()) == 1 && holds(h) == visibleOn(h, want) })
			}
		}
		f.Within(time.Minute, "all hosts show the same", func() bool { return settled(holds(one))() })
		before := holds(one)
		if strings.Count(before, "\n") != 11 || !strings.Contains(before, "dedicated") || !strings.Contains(before, "unschedulable") {
			t.Fatalf("the fleet has\n%s", before)
		}
		f.ChangeAuthority(func(step int) { // a host may crash in the middle
			f.Hosts[step].Kill()
			f.Hosts[step].Boot()
		})
		f.Within(time.Minute, "nothing changes", settled(before))
		for _, restart := range []struct {
			what string
			end  func(*agenttest.FleetHost)
		}{{"all agents", (*agenttest.FleetHost).Kill}, {"all hosts", (*agenttest.FleetHost).PowerCut}} {
			for _, h := range f.Hosts {
				restart.end(h)
			}
			for _, h := range f.Hosts {
				h.Boot()
			}
			f.Within(2*time.Minute, "all is there after a restart of "+restart.what, settled(before))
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
