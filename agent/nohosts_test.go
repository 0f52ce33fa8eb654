package agent

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/daemonset"
)

func TestWhyExplainsADaemonSetWithoutHosts(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		one := f.hosts[0]
		expect := func(message, command string) {
			t.Helper()
			time.Sleep(time.Minute)
			why, err := (&backend{loop: one.loop}).Why(t.Context(), web)
			if err != nil {
				t.Fatal(err)
			}
			if r := why.Rollout; r.State != daemonset.RolloutNoHosts || r.Message != message || r.Command != command {
				t.Errorf("got %+v\nwant %q and %q", r, message, command)
			}
		}
		change := func(change func(*corev1.Node)) {
			t.Helper()
			if err := one.changeNodeOf("host-02", change); err != nil {
				t.Fatal(err)
			}
		}
		one.apply(webOf("busybox", "nodeSelector: {gpu: a}"))
		expect("this DaemonSet matches no host: node selector gpu=a does not match (host-01, host-02)", "picket get nodes --show-labels")
		if s := one.podReport(); !s.OK || s.DaemonSets[0].Rollout != daemonset.RolloutNoHosts || s.DaemonSets[0].Command == "" {
			t.Errorf("the status is %+v", s)
		}

		change(func(n *corev1.Node) {
			n.Labels["gpu"], n.Spec.Taints = "a", []corev1.Taint{{Key: "busy", Effect: corev1.TaintEffectNoSchedule}}
		})
		expect("this DaemonSet matches no host: node selector gpu=a does not match (host-01); taint busy:NoSchedule is not tolerated (host-02)", "picket describe node host-02")

		f.hosts[1].powerCut()
		change(func(n *corev1.Node) { n.Spec.Taints = nil })
		one.apply(webOf("busybox:2", "nodeSelector: {gpu: a}"))
		expect("this DaemonSet matches only hosts that have not reported on it yet: host-02", "picket describe node host-02")
	})
}
