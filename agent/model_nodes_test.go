package agent

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/pod"
)

// firstTaintedSeed is the first seed of a model whose sequence has taints, cordons and changes of labels.
const firstTaintedSeed = 200001

// taintedSeeds returns the first n of these seeds.
func taintedSeeds(n uint64) (seeds []uint64) {
	for i := range n {
		seeds = append(seeds, firstTaintedSeed+i)
	}
	return seeds
}

// outsider is a further host of a model. It gets an early version of the daemon, and then keeps it because of a taint. The oracles ignore
// that host, so each of their invariants must hold as if the host did not exist. The name is later than that of any host that joins.
const outsider = "host-09"

func (m *modelFleet) addOutsider() {
	h := m.prepare(outsider, false)
	m.t.Cleanup(func() { m.must(pod.RemoveTree(h.dir)) })
	h.cfg.Cluster.Profile = m.hosts[0].cfg.Cluster.Profile
	h.fake.UseTags(&m.registry)
	m.hosts = append(m.hosts, h)
	h.boot()
}

// excludeOutsider taints the outsider, and gives it a label of a wave. It also cordons another host, which must change nothing.
func (m *modelFleet) excludeOutsider(label, value string) {
	m.setTainted(outsider, true)
	m.patchNode(outsider, jsonMap{"metadata": jsonMap{"labels": jsonMap{label: value}}})
	m.setCordoned(modelHostName(1), true)
	time.Sleep(settleTime)
}

func (m *modelFleet) setTainted(host string, tainted bool) {
	var taints []jsonMap
	if tainted {
		taints = []jsonMap{{"key": "maintenance", "effect": "NoSchedule"}}
	}
	m.patchNode(host, jsonMap{"spec": jsonMap{"taints": taints}})
}

func (m *modelFleet) setCordoned(host string, cordoned bool) {
	m.patchNode(host, jsonMap{"spec": jsonMap{"unschedulable": cordoned}})
}

func (m *modelFleet) patchNode(host string, patch jsonMap) {
	m.logf("patch %s: %s", host, m.encode(patch))
	_, err := m.client.CoreV1().Nodes().Patch(m.t.Context(), host, types.MergePatchType, m.encode(patch), metav1.PatchOptions{})
	m.must(err)
}
