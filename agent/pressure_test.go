package agent

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/model/nodes"
)

// conditionOf is a Node's condition, empty when it has none of that type.
func conditionOf(n *corev1.Node, kind corev1.NodeConditionType) corev1.NodeCondition {
	for _, c := range n.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.NodeCondition{}
}

// press has the host measure r, at once and from now on.
func (h *testHost) press(r hostinfo.Supplies) {
	h.t.Helper()
	h.supplies.Store(&r)
	if err := h.do(func() error { h.loop.hosts.UpdatePressure(r); return nil }); err != nil {
		h.t.Fatal(err)
	}
}

// fullDisk is a host whose nodefs has a twentieth left.
var fullDisk = hostinfo.Supplies{Nodefs: hostinfo.Supply{Total: 100, Free: 5}}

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
	withHost(t, func(t *testing.T, h *testHost) {
		const free = "MemoryPressure False KubeletHasSufficientMemory kubelet has sufficient memory available\n" +
			"DiskPressure False KubeletHasNoDiskPressure kubelet has no disk pressure\n" +
			"PIDPressure False KubeletHasSufficientPID kubelet has sufficient PID available\n" +
			"Ready True PicketReady picketd and containerd are running"
		if got := conditionsText(h.node()); got != free {
			t.Errorf("%s", got)
		}
		h.after(time.Minute)
		h.apply(webOf("busybox:1", ""))
		h.press(hostinfo.Supplies{Memory: hostinfo.Supply{Total: 1 << 30, Free: 1}, Nodefs: hostinfo.Supply{Total: 100, Free: 5}, PIDs: hostinfo.Supply{Total: 100, Free: 0}})
		pressedAt := time.Now()
		const short = "MemoryPressure True KubeletHasInsufficientMemory kubelet has insufficient memory available\n" +
			"DiskPressure True KubeletHasDiskPressure kubelet has disk pressure\n" +
			"PIDPressure True KubeletHasInsufficientPID kubelet has insufficient PID available\n" +
			"Ready True PicketReady picketd and containerd are running"
		n := h.node()
		if got := conditionsText(n); got != short {
			t.Errorf("%s", got)
		}
		if at := conditionOf(n, corev1.NodeDiskPressure).LastTransitionTime; !at.Time.Equal(pressedAt) {
			t.Errorf("since %s, not %s", at, pressedAt)
		}
		for _, key := range []string{corev1.TaintNodeMemoryPressure, corev1.TaintNodeDiskPressure, corev1.TaintNodePIDPressure} {
			if !slices.Contains(n.Spec.Taints, corev1.Taint{Key: key, Effect: corev1.TaintEffectNoSchedule}) {
				t.Errorf("no taint %s in %v", key, n.Spec.Taints)
			}
		}
		if len(collections(h.fake.Take())) == 0 {
			t.Error("no images are collected")
		}
		before := h.onlyPod()
		h.apply(strings.ReplaceAll(webOf("busybox:1", ""), "web", "more"))
		if events := h.eventsOf("NodeHasDiskPressure"); len(h.running()) != 2 || len(events) != 1 || !strings.Contains(events[0], "fs.available is") {
			t.Errorf("%d containers run, events %q", len(h.running()), events)
		}
		// Who reads the Node and writes it back makes no taint of its own of it; who removes one does not remove the condition.
		if err := h.changeNode(func(n *corev1.Node) { n.Labels["rack"], n.Spec.Taints = "r1", n.Spec.Taints[:1] }); err != nil {
			t.Fatal(err)
		}
		if n := h.node(); len(n.Spec.Taints) != 3 {
			t.Errorf("taints %v", n.Spec.Taints)
		}
		h.press(hostinfo.Supplies{Memory: hostinfo.Supply{Total: 1 << 30, Free: 1 << 29}})
		h.after(29 * time.Second)
		if got := conditionsText(h.node()); got != short {
			t.Errorf("too early: %s", got)
		}
		h.after(time.Second)
		h.press(hostinfo.Supplies{})
		if n := h.node(); conditionsText(n) != free || len(n.Spec.Taints) != 0 || h.eventsOf("NodeHasNoDiskPressure") == nil {
			t.Errorf("%s\n%v", conditionsText(n), n.Spec.Taints)
		}
		if pods := h.pods(); len(pods) != 2 || !slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return p.UID == before.UID }) {
			t.Errorf("pods: %s", names(pods))
		}
	})
}

// All hosts hear of a host's pressure; of a host that is not heard nothing is known.
func TestFleetHearsOfPressure(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		shown := func() *corev1.Node {
			o, _ := f.hosts[0].loop.Cache.Get(nodes.Resource, "", "host-02")
			return o.(*corev1.Node)
		}
		f.hosts[1].press(fullDisk)
		f.within(10*time.Second, "the other host hears of it", func() bool {
			return conditionOf(shown(), corev1.NodeDiskPressure).Status == corev1.ConditionTrue
		})
		n := shown()
		if conditionsText(n) != conditionsText(f.hosts[1].shownSelf()) || len(n.Spec.Taints) != 1 || n.Spec.Taints[0].Key != corev1.TaintNodeDiskPressure {
			t.Errorf("%s\n%v", conditionsText(n), n.Spec.Taints)
		}
		f.hosts[1].powerCut()
		f.within(time.Minute, "it is not heard any more", func() bool {
			return conditionOf(shown(), corev1.NodeReady).Status == corev1.ConditionUnknown
		})
		n = shown()
		for _, c := range n.Status.Conditions {
			if c.Status != corev1.ConditionUnknown || c.Reason != "NodeStatusUnknown" {
				t.Errorf("%+v", c)
			}
		}
		if len(n.Status.Conditions) != 4 || len(n.Spec.Taints) != 0 {
			t.Errorf("%d conditions, taints %v", len(n.Status.Conditions), n.Spec.Taints)
		}
	})
}

func (h *fleetHost) shownSelf() *corev1.Node {
	o, _ := h.loop.Cache.Get(nodes.Resource, "", h.cfg.Node.Name)
	return o.(*corev1.Node)
}
