package endpoints

import (
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/pods"
)

// fleet finds the pods on each host, and knows which of their addresses this host may list.
type fleet struct {
	Config
	// stored has the pods that are objects in the cache: those of this host, and the bare pods of other hosts.
	stored map[types.NamespacedName]*corev1.Pod
	byHost map[string][]*corev1.Pod // the same pods
	local  map[netip.Addr]bool      // the addresses of this host's pods on the pod network
	nodes  map[string]node          // filled on demand, because building a Node is slow
}

// node has the fields of a Node that endpoints depend on.
type node struct {
	zone   string
	ranges []netip.Prefix
}

func (n node) owns(address netip.Addr) bool {
	return slices.ContainsFunc(n.ranges, func(r netip.Prefix) bool { return r.Contains(address) })
}

func newFleet(c Config) *fleet {
	f := &fleet{Config: c, stored: map[types.NamespacedName]*corev1.Pod{}, nodes: map[string]node{}}
	for _, pod := range c.Cache.Stored(pods.Resource) {
		f.stored[keyOf(pod)] = pod.(*corev1.Pod)
	}
	f.index()
	return f
}

func (f *fleet) index() {
	f.byHost, f.local = map[string][]*corev1.Pod{}, map[netip.Addr]bool{}
	for _, pod := range f.stored {
		f.byHost[pod.Spec.NodeName] = append(f.byHost[pod.Spec.NodeName], pod)
		if pod.Spec.NodeName == f.Node && !pod.Spec.HostNetwork {
			for _, address := range addressesOf(pod) {
				f.local[address] = true
			}
		}
	}
}

// apply applies the changes of Nodes and stored pods, and adds the hosts that they affect to c.
func (f *fleet) apply(c *changes) {
	for host := range c.nodes {
		delete(f.nodes, host)
		set(&c.hosts, host, true)
	}
	changed := false
	for key, pod := range c.pods {
		if old := f.stored[key]; old != nil {
			delete(f.stored, key)
			set(&c.hosts, old.Spec.NodeName, true)
			changed = true
		}
		if pod != nil {
			f.stored[key], changed = pod, true
			set(&c.hosts, pod.Spec.NodeName, true)
		}
	}
	if !changed {
		return
	}
	before := f.local
	f.index()
	moved := slices.Concat(missingFrom(before, f.local), missingFrom(f.local, before))
	if len(moved) == 0 {
		return
	}
	for host, n := range f.nodes {
		if slices.ContainsFunc(moved, n.owns) {
			set(&c.hosts, host, true)
		}
	}
}

func missingFrom(known, addresses map[netip.Addr]bool) []netip.Addr {
	return slices.DeleteFunc(slices.Collect(maps.Keys(addresses)), func(a netip.Addr) bool { return known[a] })
}

// hostNames returns all hosts that may have endpoints. A host may occur twice.
func (f *fleet) hostNames() []string {
	return slices.AppendSeq(append(f.Others.HostNames(), f.Node), maps.Keys(f.byHost))
}

// podsOn returns a host's pods, at least those of some namespaces.
func (f *fleet) podsOn(host string, inScope func(namespace string) bool) []*corev1.Pod {
	return append(f.Others.PodsOn(host, inScope), f.byHost[host]...)
}

func (f *fleet) nodeOf(host string) node {
	n, known := f.nodes[host]
	if known {
		return n
	}
	o, exists := f.Cache.Get(nodes.Resource, "", host)
	if !exists {
		return n
	}
	n.zone = o.GetLabels()[corev1.LabelTopologyZone]
	for _, cidr := range o.(*corev1.Node).Spec.PodCIDRs {
		if r, err := netip.ParsePrefix(cidr); err == nil {
			n.ranges = append(n.ranges, r)
		}
	}
	f.nodes[host] = n
	return n
}

// identifies reports whether an address means this pod and no other, for a client on this host. Outside their pod ranges, all hosts assign
// the same addresses. A local pod that is older than the ranges may even have an address from another host's range.
func (f *fleet) identifies(address netip.Addr, pod *corev1.Pod) bool {
	host := pod.Spec.NodeName
	return host == f.Node || pod.Spec.HostNetwork || (f.nodeOf(host).owns(address) && !f.local[address])
}
