package report

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestEachLostWriteIsOneProblem(t *testing.T) {
	nodes := make([]corev1.Node, 2)
	for i, message := range []string{"a\nb", "b\nc"} {
		nodes[i].Name = fmt.Sprint("host-", i)
		nodes[i].Status.Conditions = []corev1.NodeCondition{
			{Type: corev1.NodeReady, Status: corev1.ConditionTrue},
			{Type: "WriteOverwritten", Status: corev1.ConditionTrue, Message: message},
		}
	}
	s := Build(Input{Nodes: nodes})
	var got []string
	for _, p := range s.Problems {
		got = append(got, fmt.Sprint(p.Message, p.Hosts))
	}
	if want := []string{"a[host-0]", "b[host-0 host-1]", "c[host-1]"}; !slices.Equal(got, want) {
		t.Errorf("the problems are %q, not %q", got, want)
	}
}
