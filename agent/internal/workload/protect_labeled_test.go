package workload

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// A DaemonSet that selects no host has no canary, so a door must choose one later. The only host of a fleet has a seed, as after picket
// init, and still has nobody to catch up with.
func TestTheOnlyHostIsLabeledAfterItsDaemonSetIsCreated(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[1]
		f.Hosts[0].Leave()
		h.RestartAfter(func() error { return nil })
		time.Sleep(time.Minute)
		h.Apply(agenttest.DefaultsOf(agenttest.ProtectOn))
		h.Apply(agenttest.WebOf("busybox:1", "nodeSelector: {role: db}"))
		time.Sleep(time.Minute)

		agenttest.MustSucceed(t, h.ChangeNodeOf("host-02", func(n *corev1.Node) { n.Labels["role"] = "db" }))
		f.Within(time.Minute, "the daemon runs", func() bool { return h.Runs("busybox:1") })
	})
}
