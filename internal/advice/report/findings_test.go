package report

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/finding"
)

// reportedBy returns the problems if host a has a condition.
func reportedBy(row condition.Row, message string, findings ...finding.Finding) []Problem {
	n := hostWith("a", corev1.NodeCondition{Type: row.Type, Status: corev1.ConditionTrue, Message: message})
	if findings != nil {
		n.Annotations[finding.Annotation] = finding.Encode(map[string][]finding.Finding{string(row.Type): findings})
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
		want := reportedBy(tt.row, finding.Message(tt.f)) // from an earlier release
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

func TestRewordedImageFailuresGiveTheSameReport(t *testing.T) {
	ds := &appsv1.DaemonSet{}
	ds.Spec.Template.Spec.Containers = []corev1.Container{{Name: "main", Image: "box:1"}}
	build := func(lookup, pull string, annotations map[string]string) (text string) {
		ds.Status.Conditions = []appsv1.DaemonSetCondition{{Type: daemonset.ConditionImages, Reason: daemonset.ImagesRefused, Message: lookup}}
		why := &daemonset.Why{Hosts: []daemonset.WhyHost{{Host: "a", Reason: daemonset.CodeAside.String(), Message: pull}}}
		why.Annotations = annotations
		for _, p := range Build(Input{DaemonSets: []DaemonSet{{DaemonSet: ds, Why: why}}}).Problems {
			text += fmt.Sprintln(p.Reason, p.Consequence, p.Command)
		}
		return text
	}
	want := build("box:1"+daemonset.ImageNotFound, "ErrImagePull", nil)
	found := finding.Encode(finding.Images{NotFound: []string{"box:1"}, PullFails: []string{"a"}})
	if got := build("no such image", "no download", map[string]string{finding.Annotation: found}); got != want || !strings.Contains(got, "Aside true") {
		t.Errorf("got\n%swant\n%s", got, want)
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
