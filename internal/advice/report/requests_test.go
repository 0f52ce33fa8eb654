package report

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/condition"
)

func TestRefusedRequestsAreOneProblemForEachDaemonSet(t *testing.T) {
	nodes := make([]corev1.Node, 2)
	for i, message := range []string{"DaemonSet logs/shipper: list pods\nPod default/bare: get nodes", "DaemonSet logs/shipper: watch pods\nfurther pods"} {
		nodes[i].Name = fmt.Sprint("host-", i)
		nodes[i].Status.Conditions = []corev1.NodeCondition{
			{Type: corev1.NodeReady, Status: corev1.ConditionTrue},
			{Type: condition.PodRequestsRefused.Type, Status: corev1.ConditionTrue, Message: message},
		}
	}
	var got []string
	for _, p := range Build(Input{Nodes: nodes}).Problems {
		got = append(got, fmt.Sprintf("%s%v %s | %s", p.DaemonSet, p.Hosts, p.Message, p.Command))
	}
	want := []string{
		"logs/shipper[host-0 host-1] list pods | picket logs ds/shipper -n logs",
		"[host-0] Pod default/bare: get nodes | picket logs bare",
		"[host-1] further pods | picket describe node host-1",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the problems are %q, not %q", got, want)
	}
}
