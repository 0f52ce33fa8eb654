package statuscmd

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/cmd/picket/internal/clitest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

func TestStatusOfDoors(t *testing.T) {
	tooLong := regexp.MustCompile(`.{111}`)
	for _, tt := range []struct {
		doors, plain int
		want         string // the beginning of the line
	}{
		{1, 0, ""},
		{1, 1, "Doors: host-0 is the only door"},
		{0, 3, "Doors: the fleet has no door"},
		{3, 0, ""},
		{7, 0, ""},
		{5, 500, ""},
		{6, 1, ""},
		{6, 2, "Doors: 6 of 8 hosts are doors, which accept writes and hold all Secrets"},
	} {
		var nodes []corev1.Node
		for i := range tt.doors + tt.plain {
			n := clitest.NodeOf(fmt.Sprintf("host-%d", i), corev1.ConditionTrue, "PicketReady", "")
			n.Annotations = map[string]string{pki.AnnotationDoor: strconv.FormatBool(i < tt.doors)}
			nodes = append(nodes, n)
		}
		s := report.Build(report.Input{Nodes: nodes})
		var out strings.Builder
		printDoors(s.Doors, &out)
		if got := out.String(); !strings.HasPrefix(got, tt.want) || tt.want == "" && got != "" || strings.Count(got, "\n") > 3 || tooLong.MatchString(got) {
			t.Errorf("%d doors and %d plain hosts: %q, want %q", tt.doors, tt.plain, got, tt.want)
		}
		if len(s.Doors.Hosts) != tt.doors || !s.OK {
			t.Errorf("%d doors and %d plain hosts: %+v, ok is %v", tt.doors, tt.plain, s.Doors, s.OK)
		}
	}
	s := report.Build(report.Input{Nodes: []corev1.Node{clitest.NodeOf("host-0", corev1.ConditionTrue, "PicketReady", ""), clitest.NodeOf("host-1", corev1.ConditionTrue, "PicketReady", "")}})
	if printDoors(s.Doors, &strings.Builder{}); s.Doors != nil {
		t.Errorf("an earlier release tells nothing of doors, and the status has %+v", s.Doors)
	}
}

func TestStatusOnAPlainHost(t *testing.T) {
	var nodes []corev1.Node
	var pods []whyinfo.Host
	for _, name := range []string{"a", "b", "c"} {
		n := clitest.NodeOf(name, corev1.ConditionTrue, "PicketReady", "")
		n.Annotations = map[string]string{pki.AnnotationDoor: strconv.FormatBool(name == "b")}
		nodes = append(nodes, n)
		pods = append(pods, whyinfo.Host{Host: name, Placed: true, Pod: "web-" + name, State: reasons.NotReady, Reason: "CrashLoopBackOff"})
	}
	web := clitest.SetOf("default", "web", 3, 3, 0, "WaitingForAvailability")
	sets := []report.DaemonSet{{DaemonSet: web, Why: clitest.WhyOf(web, reasons.Progressing, "", pods...)}}
	for host, want := range map[string]string{
		"":  "picket logs web-a --previous\n\nTroubleshooting", // an earlier release
		"b": "picket logs web-a --previous\n\nTroubleshooting",
		"c": "picket logs web-c --previous\n\nc is a plain host. To change the fleet or inspect the pods of other hosts, run picket on a door: b\n",
	} {
		var out strings.Builder
		if err := printStatus(report.Build(report.Input{Host: host, Nodes: nodes, DaemonSets: sets}), &out); err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("on %q: %v\n%s", host, err, &out)
		}
	}
}
