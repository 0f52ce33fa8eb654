package host

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/model/nodes"
)

func conditionsText(n *corev1.Node) string {
	var list []string
	for _, c := range n.Status.Conditions {
		list = append(list, fmt.Sprintf("%s %s %s %s", c.Type, c.Status, c.Reason, c.Message))
	}
	return strings.Join(list, "\n")
}

// The Node has the kubelet's conditions, in its words; each pressure has its taint, which keeps no daemon pod away; what was collected
// of images may be collected.
func TestNodePressure(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		const free = "MemoryPressure False KubeletHasSufficientMemory kubelet has sufficient memory available\n" +
			"DiskPressure False KubeletHasNoDiskPressure kubelet has no disk pressure\n" +
			"PIDPressure False KubeletHasSufficientPID kubelet has sufficient PID available\n" +
			"Ready True PicketReady picketd and containerd are running"
		if got := conditionsText(h.Node()); got != free {
			t.Errorf("%s", got)
		}
		h.After(time.Minute)
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.Press(hostinfo.Supplies{Memory: hostinfo.Supply{Total: 1 << 30, Free: 1}, Nodefs: hostinfo.Supply{Total: 100, Free: 5}, PIDs: hostinfo.Supply{Total: 100, Free: 0}})
		pressedAt := time.Now()
		const short = "MemoryPressure True KubeletHasInsufficientMemory kubelet has insufficient memory available\n" +
			"DiskPressure True KubeletHasDiskPressure kubelet has disk pressure\n" +
			"PIDPressure True KubeletHasInsufficientPID kubelet has insufficient PID available\n" +
			"Ready True PicketReady picketd and containerd are running"
		n := h.Node()
		if got := conditionsText(n); got != short {
			t.Errorf("%s", got)
		}
		if at := agenttest.ConditionOf(n, corev1.NodeDiskPressure).LastTransitionTime; !at.Time.Equal(pressedAt) {
			t.Errorf("since %s, not %s", at, pressedAt)
		}
		for _, key := range []string{corev1.TaintNodeMemoryPressure, corev1.TaintNodeDiskPressure, corev1.TaintNodePIDPressure} {
			if !slices.Contains(n.Spec.Taints, corev1.Taint{Key: key, Effect: corev1.TaintEffectNoSchedule}) {
				t.Errorf("no taint %s in %v", key, n.Spec.Taints)
			}
		}
		if len(agenttest.Collections(h.Fake.Take())) == 0 {
			t.Error("no images are collected")
		}
		before := h.OnlyPod()
		h.Apply(strings.ReplaceAll(agenttest.WebOf("busybox:1", ""), "web", "more"))
		if events := h.EventsOf("NodeHasDiskPressure"); len(h.Running()) != 2 || len(events) != 1 || !strings.Contains(events[0], "fs.available is") {
			t.Errorf("%d containers run, events %q", len(h.Running()), events)
		}
		// Who reads the Node and writes it back makes no taint of its own of it; who removes one does not remove the condition.
		if err := h.ChangeNode(func(n *corev1.Node) { n.Labels["rack"], n.Spec.Taints = "r1", n.Spec.Taints[:1] }); err != nil {
			t.Fatal(err)
		}
		if n := h.Node(); len(n.Spec.Taints) != 3 {
			t.Errorf("taints %v", n.Spec.Taints)
		}
		h.Press(hostinfo.Supplies{Memory: hostinfo.Supply{Total: 1 << 30, Free: 1 << 29}})
		h.After(29 * time.Second)
		if got := conditionsText(h.Node()); got != short {
			t.Errorf("too early: %s", got)
		}
		h.After(time.Second)
		h.Press(hostinfo.Supplies{})
		if n := h.Node(); conditionsText(n) != free || len(n.Spec.Taints) != 0 || h.EventsOf("NodeHasNoDiskPressure") == nil {
			t.Errorf("%s\n%v", conditionsText(n), n.Spec.Taints)
		}
		if pods := h.Pods(); len(pods) != 2 || !slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return p.UID == before.UID }) {
			t.Errorf("pods: %s", agenttest.PodNames(pods))
		}
	})
}

// All hosts hear of a host's pressure; of a host that is not heard nothing is known.
func TestFleetHearsOfPressure(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		shown := func() *corev1.Node {
			o, _ := f.Hosts[0].Loop.Cache.Get(nodes.Resource, "", "host-02")
			return o.(*corev1.Node)
		}
		f.Hosts[1].Press(agenttest.FullDisk)
		f.Within(10*time.Second, "the other host hears of it", func() bool {
			return agenttest.ConditionOf(shown(), corev1.NodeDiskPressure).Status == corev1.ConditionTrue
		})
		n := shown()
		if conditionsText(n) != conditionsText(shownSelf(f.Hosts[1])) || len(n.Spec.Taints) != 1 || n.Spec.Taints[0].Key != corev1.TaintNodeDiskPressure {
			t.Errorf("%s\n%v", conditionsText(n), n.Spec.Taints)
		}
		f.Hosts[1].PowerCut()
		f.Within(time.Minute, "it is not heard any more", func() bool {
			return agenttest.ConditionOf(shown(), corev1.NodeReady).Status == corev1.ConditionUnknown
		})
		n = shown()
		for _, c := range n.Status.Conditions {
			if c.Status != corev1.ConditionUnknown || c.Reason != "NodeStatusUnknown" {
				t.Errorf("%+v", c)
			}
		}
		if len(n.Status.Conditions) != 4 || len(n.Spec.Taints) != 1 || n.Spec.Taints[0].Key != corev1.TaintNodeUnreachable {
			t.Errorf("%d conditions, taints %v", len(n.Status.Conditions), n.Spec.Taints)
		}
	})
}

func shownSelf(h *agenttest.FleetHost) *corev1.Node {
	o, _ := h.Loop.Cache.Get(nodes.Resource, "", h.Config.Node.Name)
	return o.(*corev1.Node)
}
