package report

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/finding"
)

func TestRefusedRequestsAreOneProblemForEachDaemonSet(t *testing.T) {
	nodes := make([]corev1.Node, 2)
	for i, findings := range [][]finding.Finding{
		{{Namespace: "logs", DaemonSet: "shipper", Message: "list pods"}, {Namespace: "default", Pod: "bare", Message: "Pod default/bare: get nodes"}},
		{{Namespace: "logs", DaemonSet: "shipper", Message: "watch pods"}, {Message: "further pods"}},
	} {
		nodes[i] = hostWith(fmt.Sprint("host-", i), corev1.NodeCondition{Type: condition.PodRequestsRefused.Type, Status: corev1.ConditionTrue})
		setFindings(&nodes[i], condition.PodRequestsRefused, findings...)
	}
	var got []string
	for _, p := range Build(Input{Nodes: nodes}).Problems {
		got = append(got, fmt.Sprintf("%s%v %s | %s", p.DaemonSet, p.Hosts, p.Message, p.Command))
	}
	want := []string{
		"logs/shipper[host-0 host-1] list pods | picket logs ds/shipper -n logs --host host-0",
		"[host-0] Pod default/bare: get nodes | picket logs bare",
		"[host-1] further pods | picket describe node host-1",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the problems are %q, not %q", got, want)
	}
}
