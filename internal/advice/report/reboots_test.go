package report

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// hostWith returns a Node that is ready unless the conditions say otherwise.
func hostWith(name string, conditions ...corev1.NodeCondition) corev1.Node {
	n := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{daemonset.AnnotationConditionReporters: "GPUHealthy=default/gpu"}}}
	n.Status.Conditions = append([]corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}, conditions...)
	return n
}

func markRebooting(n *corev1.Node, overdue bool) {
	mark := fleetinfo.Reboot{Job: "ops/kernel", Deadline: time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC), Overdue: overdue}
	n.Annotations[fleetinfo.AnnotationRebooting] = mark.Annotation()
}

func reasonsAndHosts(s *Status) string {
	var list []string
	for _, p := range s.Problems {
		list = append(list, fmt.Sprint(p.Reason, p.Hosts))
	}
	return strings.Join(list, " ")
}

func TestRebootHidesOnlyItsOwnEffects(t *testing.T) {
	has := func(kind corev1.NodeConditionType, message string) corev1.NodeCondition {
		return corev1.NodeCondition{Type: kind, Status: corev1.ConditionTrue, Message: message}
	}
	down := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: "NodeDown"}
	notReady := func(reason string) corev1.NodeCondition {
		return corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionFalse, Reason: reason}
	}
	cannotReach := func(name, peer string) corev1.Node {
		n := hostWith(name, has(condition.PeerUnreachable.Type, ""))
		setFindings(&n, condition.PeerUnreachable, finding.Finding{Host: peer, Message: "timeout"})
		return n
	}
	a, b, c := hostWith("a"), hostWith("b"), hostWith("c")
	for _, tt := range []struct {
		nodes            []corev1.Node
		unmarked, marked string // the problems without and with a mark on the first host
	}{
		{[]corev1.Node{hostWith("a", down), b}, "NodeDown[a]", ""},
		{[]corev1.Node{hostWith("a", notReady("NodeShutdown")), b}, "NodeShutdown[a]", ""},
		{[]corev1.Node{hostWith("a", notReady("ContainerdUnreachable")), b}, "ContainerdUnreachable[a]", ""},
		{[]corev1.Node{hostWith("a", has("PodNetworkNotReady", ""), has("PodsUnstable", "")), b}, "PodNetworkNotReady[a] PodsUnstable[a]", ""},
		{[]corev1.Node{hostWith("a", corev1.NodeCondition{Type: "GPUHealthy", Status: corev1.ConditionFalse}), b}, "GPUHealthy[a]", ""},
		{[]corev1.Node{a, cannotReach("b", "a")}, "PeerUnreachable[a]", ""},
		{[]corev1.Node{cannotReach("a", "b"), b}, "PeerUnreachable[b]", ""},
		{[]corev1.Node{a, hostWith("b", has("NotJoined", ""))}, "NotJoined[b]", ""},

		{[]corev1.Node{hostWith("a", notReady("PicketdOutdated")), b}, "PicketdOutdated[a]", "PicketdOutdated[a]"},
		{[]corev1.Node{hostWith("a", has("DiskPressure", "")), b}, "DiskPressure[a]", "DiskPressure[a]"},
		{[]corev1.Node{hostWith("a", down), hostWith("b", down)}, "NodeDown[a b]", "NodeDown[b]"},
		{[]corev1.Node{a, hostWith("b", has("PodNetworkNotReady", ""))}, "PodNetworkNotReady[b]", "PodNetworkNotReady[b]"},
		{[]corev1.Node{a, cannotReach("b", "c"), c}, "PeerUnreachable[c]", "PeerUnreachable[c]"},
		{[]corev1.Node{a, hostWith("b", has("NotJoined", "")), c}, "NotJoined[b]", "NotJoined[b]"},
	} {
		if got := reasonsAndHosts(Build(Input{Nodes: tt.nodes})); got != tt.unmarked {
			t.Errorf("without a reboot: got %q, want %q", got, tt.unmarked)
		}
		tt.nodes[0] = *tt.nodes[0].DeepCopy()
		markRebooting(&tt.nodes[0], false)
		s := Build(Input{Nodes: tt.nodes})
		if got, h := reasonsAndHosts(s), s.Hosts; got != tt.marked || s.OK != (got == "") || h.Ready+h.NotReady+h.NotHeard+h.Rebooting != h.Total {
			t.Errorf("%s during a reboot: got %q with %+v, want %q", tt.unmarked, got, h, tt.marked)
		}
	}
}

func TestOverdueHostIsAProblem(t *testing.T) {
	nodes := []corev1.Node{hostWith("a", corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: "NodeDown"}), hostWith("b")}
	markRebooting(&nodes[0], true)
	markRebooting(&nodes[1], true)
	s := Build(Input{Nodes: nodes})
	if got := reasonsAndHosts(s); got != "RebootOverdue[a]" || s.Hosts != (HostCounts{Total: 2, Ready: 1, NotHeard: 1}) || s.RebootNote() != "" {
		t.Fatalf("got %q in %+v", got, s)
	}
	if command := s.Problems[0].Command; !strings.HasSuffix(command, "picket delete node a") {
		t.Errorf("the command is %q", command)
	}
}

// A fleet without a registry runs imported images, and its tag lookups fail all the time.
func TestRebootDoesNotMakeAFailedLookupAProblem(t *testing.T) {
	ds := &appsv1.DaemonSet{Status: appsv1.DaemonSetStatus{DesiredNumberScheduled: 2, Conditions: []appsv1.DaemonSetCondition{
		{Type: daemonset.ConditionImages, Status: corev1.ConditionFalse, Reason: reasons.RegistryUnreachable},
	}}}
	ds.Spec.Template.Spec.Containers = []corev1.Container{{ImagePullPolicy: corev1.PullAlways}}
	for state, want := range map[string]string{
		reasons.WaitingForReboot: "", reasons.Held: "", reasons.WaitingForWindow: "", reasons.Paused: "",
		reasons.Progressing: "Progressing[] RegistryUnreachable[]",
	} {
		why := &whyinfo.Why{Rollout: whyinfo.Rollout{State: state}}
		if got := reasonsAndHosts(Build(Input{DaemonSets: []DaemonSet{{DaemonSet: ds, Why: why}}})); got != want {
			t.Errorf("%s: got %q, want %q", state, got, want)
		}
	}
}
