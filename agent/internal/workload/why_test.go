package workload

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// Any host answers for all.
func TestFleetWhy(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
		b := &agent.Backend{Loop: two.Loop}
		if _, err := b.Why(t.Context(), agenttest.Web); !apierrors.IsNotFound(err) {
			t.Errorf("before there is one: %v", err)
		}
		one.Apply(agenttest.WebOf("busybox", "nodeSelector: {disktype: ssd}"))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(3, 3) }) })
		if err := one.ChangeNodeOf("host-01", func(n *corev1.Node) {
			n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: "broken", Effect: corev1.TaintEffectNoExecute})
		}); err != nil {
			t.Fatal(err)
		}
		f.Within(10*time.Second, "host-01 runs nothing", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(2, 2) }) })
		pod := three.OwnPod()
		three.Kill()
		f.Within(10*time.Second, "host-03 is lost", func() bool { return two.NodeReady("host-03") == corev1.ConditionUnknown })
		two.Quiet()

		why, err := b.Why(t.Context(), agenttest.Web)
		if err != nil {
			t.Fatal(err)
		}
		want := []struct{ host, by, state, message string }{
			{"host-01", "taint broken:NoExecute is not tolerated", reasons.NotPlaced, ""},
			{"host-02", "disktype=ssd", reasons.Available, ""},
			{"host-03", "disktype=ssd", reasons.Silent, "unreachable since"},
		}
		if len(why.Hosts) != len(want) {
			t.Fatalf("%d hosts: %+v", len(why.Hosts), why.Hosts)
		}
		for i, w := range want {
			if h := why.Hosts[i]; h.Host != w.host || h.By != w.by || h.State != w.state || !strings.Contains(h.Message, w.message) {
				t.Errorf("%+v, want %+v", h, w)
			}
		}
		if h := why.Hosts[2]; h.Pod != pod.Name || !h.Current || h.Revision != 1 {
			t.Errorf("%+v, want its pod %s", h, pod.Name)
		}
		const message = "complete: 2 of 2 pods are updated to revision 1; all reachable hosts are up to date. Unreachable: host-03"
		if why.Name != "web" || why.Generation != 1 || why.Rollout.Message != message {
			t.Errorf("%+v %+v", why.ObjectMeta, why.Rollout)
		}
		// A revision is as old as the write that made it: kubectl shows its age.
		for _, r := range two.Entries()[agenttest.Web].Revisions {
			if r.CreationTimestamp.IsZero() {
				t.Errorf("%s has no creationTimestamp", r.Name)
			}
		}
	})
}

// A host whose containerd does not answer decides nothing; it tells all the same what it knows of a version that has come since.
func TestWhyOnAHostWithoutContainerd(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(2)
		first := f.Hosts[0]
		first.Fake.SetDown(true)
		first.Kill()
		first.Boot()
		time.Sleep(time.Minute)
		f.Hosts[1].Kill()
		time.Sleep(time.Minute)
		first.Apply(agenttest.WebOf("busybox:2", ""))
		first.Quiet()
		if status := first.DaemonSet("web").Status; status.UpdatedNumberScheduled != 0 {
			t.Errorf("the status is that of the version before: %+v", status)
		}
		why, err := (&agent.Backend{Loop: first.Loop}).Why(t.Context(), agenttest.Web)
		if err != nil {
			t.Fatal(err)
		}
		if why.Rollout.State != reasons.Progressing {
			t.Errorf("%+v", why.Rollout)
		}
	})
}
