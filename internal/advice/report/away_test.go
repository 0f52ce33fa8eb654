package report

import (
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// A program that waits must see the difference between an update that only a host which is off lacks, and an update in its soak time.
func TestAnUpdateWhileAHostIsOff(t *testing.T) {
	away := appsv1.DaemonSetCondition{Type: failure.ConditionHostsAway, Status: corev1.ConditionTrue, Reason: reasons.WillCatchUp}
	noRegistry := appsv1.DaemonSetCondition{Type: daemonset.ConditionImages, Reason: reasons.RegistryUnreachable}
	for name, c := range map[string]struct {
		conditions []appsv1.DaemonSetCondition
		reason     string // of the host that is up
		want       []string
	}{
		"in its soak time":           {reason: daemonset.CodeSoaking.String(), want: []string{reasons.NodeDown, reasons.Progressing}},
		"done on the other hosts":    {conditions: []appsv1.DaemonSetCondition{away}, want: []string{reasons.NodeDown}},
		"the same with local images": {conditions: []appsv1.DaemonSetCondition{away, noRegistry}, want: []string{reasons.NodeDown}},
	} {
		var off corev1.Node
		off.Name = "b"
		off.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: reasons.NodeDown}}
		ds := DaemonSet{
			DaemonSet: &appsv1.DaemonSet{Status: appsv1.DaemonSetStatus{DesiredNumberScheduled: 2, Conditions: c.conditions}},
			Why: &whyinfo.Why{
				Rollout: whyinfo.Rollout{State: reasons.Progressing},
				Hosts: []whyinfo.Host{
					{Host: "a", Placed: true, Current: true, State: reasons.Available, Reason: c.reason},
					{Host: "b", Placed: true, State: reasons.Silent},
				},
			},
		}
		s := Build(Input{Nodes: []corev1.Node{off}, DaemonSets: []DaemonSet{ds}})

		var got []string
		for _, p := range s.Problems {
			got = append(got, p.Reason)
		}
		if !slices.Equal(got, c.want) || !s.Problems[0].Unreachable {
			t.Errorf("%s: want the problems %s, the first of an unreachable host: %+v", name, c.want, s.Problems)
		}
	}
}
