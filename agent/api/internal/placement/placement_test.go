package placement

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func readyNode(name string) *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
	}
}

func TestSelectExaminesOneHostOfALargeFleet(t *testing.T) {
	var hosts []string
	for i := range 5000 {
		hosts = append(hosts, fmt.Sprint("host-", i))
	}
	examined, pod := 0, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "a"}}
	f := Fleet{Node: func(host string) *corev1.Node { examined++; return readyNode(host) }}
	host, _, err := f.Select(pod, Order(pod, hosts))
	if err != nil || examined != 1 {
		t.Errorf("examined %d hosts: %v", examined, err)
	}
	if slices.Reverse(hosts); Order(pod, hosts)[0] != host {
		t.Error("the result depends on the order of the list")
	}
}

func TestSelectSkipsHosts(t *testing.T) {
	f := Fleet{
		Node: func(host string) *corev1.Node {
			node := readyNode(host)
			switch host {
			case "down":
				node.Status.Conditions[0].Status = corev1.ConditionUnknown
			case "cordoned":
				node.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule}}
			case "avoided":
				node.Spec.Taints = []corev1.Taint{{Key: "busy", Effect: corev1.TaintEffectPreferNoSchedule}}
			}
			return node
		},
	}
	hosts := []string{"cordoned", "down", "avoided", "good"}
	if host, skipped, _ := f.Select(&corev1.Pod{}, hosts); host != "good" || !slices.Equal(skipped, hosts[:3]) {
		t.Errorf("selected %q after %q", host, skipped)
	}
	if host, _, _ := f.Select(&corev1.Pod{}, hosts[:3]); host != "avoided" {
		t.Errorf("the last resort is %q", host)
	}
	const want = "0/2 nodes are available: 1 node(s) were not ready, 1 node(s) were unschedulable"
	if _, _, err := f.Select(&corev1.Pod{}, hosts[:2]); err == nil || err.Error() != want {
		t.Error(err)
	}
}
