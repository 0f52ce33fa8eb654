package report

import (
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/finding"
)

func setFindings(n *corev1.Node, row condition.Row, findings ...finding.Finding) {
	n.Annotations[finding.Annotation] = finding.Encode(map[string][]finding.Finding{string(row.Type): findings})
}

// reportedBy returns the problems if host a has a condition.
func reportedBy(row condition.Row, message string, findings ...finding.Finding) []Problem {
	n := hostWith("a", corev1.NodeCondition{Type: row.Type, Status: corev1.ConditionTrue, Message: message})
	if findings != nil {
		setFindings(&n, row, findings...)
	}
	return Build(Input{Nodes: []corev1.Node{n}}).Problems
}

func TestRewordedConditionsGiveTheSameReport(t *testing.T) {
	const misleading = "c: the MTU is fine; open a ticket\nPod x/y: too"
	for _, tt := range []struct {
		row     condition.Row
		f       finding.Finding
		command string
	}{
		{condition.PeerUnreachable, finding.Finding{Host: "b", Cause: finding.PortBlocked, Message: "timeout; open TCP port 1"}, "iptables-save  # on b"},
		{condition.PeerUnreachable, finding.Finding{Host: "a", Cause: finding.LargePacketsLost, Message: "check the MTU"}, "mtu  # on a"},
		{condition.PeerUnreachable, finding.Finding{Host: "b", Message: "bad certificate"}, "picketd check  # on b"},
		{condition.PeerUnreachable, finding.Finding{Host: "b", Cause: "OfANewerRelease", Message: "unknown"}, "picketd check  # on b"},
		{condition.PeerCannotJoin, finding.Finding{Host: "b", Message: "timeout; open ports"}, "picket status  # on b"},
		{condition.PodsUnstable, finding.Finding{Namespace: "n", Pod: "p", Message: "pod n/p is unstable"}, "describe pod p -n n"},
		{condition.PodRequestsRefused, finding.Finding{Namespace: "n", Pod: "p", Message: "Pod n/p: get nodes"}, "logs p -n n"},
		{condition.PodRequestsRefused, finding.Finding{Namespace: "n", DaemonSet: "d", Message: "get nodes"}, "logs ds/d -n n"},
	} {
		want := reportedBy(tt.row, finding.Message(tt.f), tt.f)
		if len(want) != 1 || !strings.Contains(want[0].Command, tt.command) {
			t.Fatalf("%+v: got %+v, want the command %q", tt.f, want, tt.command)
		}
		want[0].Message = strings.Replace(want[0].Message, tt.f.Message, misleading, 1)
		tt.f.Message = misleading
		if got := reportedBy(tt.row, misleading, tt.f); !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v\nwant %+v", got, want)
		}
	}
	if got := reportedBy(condition.DiskPressure, misleading); got[0].Message != condition.DiskPressure.Message {
		t.Errorf("got %+v", got)
	}
}

func TestMissingObjectIsFoundAnywhereInAMessage(t *testing.T) {
	const surge = `CreateContainerConfigError (pod p: configmap "hello" not found)`
	if got := createCommand("default", surge); !strings.HasPrefix(got, "picket create configmap hello ") {
		t.Errorf("got %q", got)
	}
}

func TestInvalidNamesDoNotReachCommands(t *testing.T) {
	const message = "pod n/p;x is unstable"
	for _, findings := range [][]finding.Finding{nil, {{Host: "b;x"}}, {{Namespace: "n;x", Pod: "p"}}, {{DaemonSet: "d;x"}}, {{Pod: "p;x"}}} {
		if got := reportedBy(condition.PodsUnstable, message, findings...); len(got) != 1 || got[0].Command != "picket describe node a" || got[0].Message != message {
			t.Errorf("%+v: got %+v", findings, got)
		}
	}
}

func TestOnlyADoorIsAdvisedToGetADoorKit(t *testing.T) {
	for door, want := range map[string]string{"true": "picket pki door a ", "false": "picket describe node a"} {
		n := corev1.Node{}
		n.Name, n.Annotations = "a", map[string]string{
			pki.AnnotationDoor: door, finding.Annotation: finding.Encode(map[string][]finding.Finding{"CertificateProblem": finding.Of("expired", finding.NeedsDoorKit)}),
		}
		n.Status.Conditions = []corev1.NodeCondition{{Type: "CertificateProblem", Status: corev1.ConditionTrue}}
		if got := Build(Input{Nodes: []corev1.Node{n}}).Problems[0].Command; !strings.HasPrefix(got, want) {
			t.Errorf("door=%s: got %q, want %q", door, got, want)
		}
	}
}
