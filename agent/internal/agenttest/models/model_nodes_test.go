package models

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/stopped"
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

// outsider is a further host of a model. It gets an early version of the daemon, and then keeps it because of a taint, or a user stops it.
// The oracles ignore that host, so each of their invariants must hold as if the host did not exist. The name is later than that of any
// host that joins.
const outsider = "host-09"

func addOutsider(m *agenttest.ModelFleet) {
	h := m.Prepare(outsider, false)
	m.T.Cleanup(func() { m.Must(pod.RemoveTree(h.Dir)) })
	h.Config.Cluster.Profile = m.Hosts[0].Config.Cluster.Profile
	h.Fake.UseTags(&m.Registry)
	m.Hosts = append(m.Hosts, h)
	h.Boot()
}

// excludeOutsider taints the outsider or stops its daemon, and gives it a label of a wave. It also cordons another host, which must change
// nothing.
func excludeOutsider(m *agenttest.ModelFleet, stops bool, label, value string) {
	if stops {
		actOnOutsider(m, stopped.ActionStop)
	} else {
		setTainted(m, outsider, true)
	}
	patchNode(m, outsider, agenttest.JSONMap{"metadata": agenttest.JSONMap{"labels": agenttest.JSONMap{label: value}}})
	setCordoned(m, agenttest.ModelHostName(1), true)
	time.Sleep(settleTime)
}

func actOnOutsider(m *agenttest.ModelFleet, action stopped.Action) {
	m.Logf("%s on %s", action, outsider)
	_, _, err := m.Named(outsider).Backend().ActOnDaemon(m.T.Context(), agenttest.Web, action, "root")
	m.Must(err)
}

// checkOutsiderIsStopped reboots the outsider, whose daemon no step of a sequence may have started.
func checkOutsiderIsStopped(m *agenttest.ModelFleet) {
	h := m.Named(outsider)
	h.PowerCut()
	h.Boot()
	time.Sleep(settleTime)
	if len(h.Running()) > 0 {
		failf(m, "Stopped: %s runs the daemon", outsider)
	}
}

func setTainted(m *agenttest.ModelFleet, host string, tainted bool) {
	var taints []agenttest.JSONMap
	if tainted {
		taints = []agenttest.JSONMap{{"key": "maintenance", "effect": "NoSchedule"}}
	}
	patchNode(m, host, agenttest.JSONMap{"spec": agenttest.JSONMap{"taints": taints}})
}

func setCordoned(m *agenttest.ModelFleet, host string, cordoned bool) {
	patchNode(m, host, agenttest.JSONMap{"spec": agenttest.JSONMap{"unschedulable": cordoned}})
}

func patchNode(m *agenttest.ModelFleet, host string, patch agenttest.JSONMap) {
	m.Logf("patch %s: %s", host, m.Encode(patch))
	_, err := m.Client.CoreV1().Nodes().Patch(m.T.Context(), host, types.MergePatchType, m.Encode(patch), metav1.PatchOptions{})
	m.Must(err)
}
