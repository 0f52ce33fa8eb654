package workload

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/protocol/reasons"
)

func TestWhyExplainsADaemonSetWithoutHosts(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one := f.Hosts[0]
		expect := func(state, message, command string) {
			t.Helper()
			time.Sleep(time.Minute)
			why, err := (&agent.Backend{Loop: one.Loop}).Why(t.Context(), agenttest.Web)
			if err != nil {
				t.Fatal(err)
			}
			if r := why.Rollout; r.State != state || r.Message != message || r.Command != command {
				t.Errorf("got %+v\nwant %q and %q", r, message, command)
			}
		}
		change := func(change func(*corev1.Node)) {
			t.Helper()
			if err := one.ChangeNodeOf("host-02", change); err != nil {
				t.Fatal(err)
			}
		}
		one.Apply(agenttest.WebOf("busybox", "nodeSelector: {gpu: a}"))
		expect(reasons.NoHosts, "this DaemonSet matches no host: node selector gpu=a does not match (host-01, host-02)", "picket get nodes --show-labels")
		if s := one.PodReport(); !s.OK || s.DaemonSets[0].Rollout != reasons.NoHosts || s.DaemonSets[0].Command == "" {
			t.Errorf("the status is %+v", s)
		}

		change(func(n *corev1.Node) {
			n.Labels["gpu"], n.Spec.Taints = "a", []corev1.Taint{{Key: "busy", Effect: corev1.TaintEffectNoSchedule}}
		})
		expect(reasons.NoHosts, "this DaemonSet matches no host: node selector gpu=a does not match (host-01); taint busy:NoSchedule is not tolerated (host-02)", "picket describe node host-02")

		f.Hosts[1].PowerCut()
		change(func(n *corev1.Node) { n.Spec.Taints = nil })
		one.Apply(agenttest.WebOf("busybox:2", "nodeSelector: {gpu: a}"))
		expect(reasons.Unavailable, "this DaemonSet matches only hosts that have not reported on it yet: host-02", "picket describe node host-02")
	})
}
