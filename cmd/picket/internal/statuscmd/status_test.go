package statuscmd

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/cmd/picket/internal/clitest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// statusOf returns the health report of a fleet with one daemon set.
func statusOf(nodes []corev1.Node, ds *appsv1.DaemonSet, why *whyinfo.Why) *report.Status {
	return report.Build(report.Input{Nodes: nodes, DaemonSets: []report.DaemonSet{{DaemonSet: ds, Why: why}}})
}

// What counts as wrong, and in which words it is told.
func TestStatusProblems(t *testing.T) {
	host := func(name, state, reason string) whyinfo.Host {
		h := whyinfo.Host{Host: name, Placed: true, State: state, Reason: reason, Message: "because of " + reason}
		if state != reasons.NoPod {
			h.Pod = "web-" + name
		}
		return h
	}
	web := clitest.SetOf("shop", "web", 3, 3, 2, "WaitingForAvailability")
	for _, tt := range []struct {
		name string
		why  *whyinfo.Why
		want string // daemon set, reason, hosts and command of each problem
	}{
		{"a crash", clitest.WhyOf(web, "Progressing", "", host("a", "Available", ""), host("b", "NotReady", "CrashLoopBackOff")), "CrashLoopBackOff [b] picket logs web-b -n shop --previous"},
		{
			"one image", clitest.WhyOf(web, "Progressing", "", host("a", "NotReady", "ErrImagePull"), host("b", "NotReady", "ImagePullBackOff")),
			"ImagePullBackOff [a b] picket describe pod web-a -n shop",
		},
		{"no pod", clitest.WhyOf(web, "Progressing", "", host("a", "NoPod", "OthersHere")), "OthersHere [a] picket describe ds/web -n shop"},
		{"not to be there", clitest.WhyOf(web, "Complete", "", whyinfo.Host{Host: "a", State: "NoPod", Guess: true}), ""},
		{"an update goes on", clitest.WhyOf(web, "Progressing", "a is updating", host("a", "Updating", "Replacing"), host("b", "Available", "Before")), "Progressing [] picket go on"},
		{"a silent host is told of by itself", clitest.WhyOf(web, "Progressing", "", host("a", "Silent", "")), ""},
		{
			"blocked, and why", clitest.WhyOf(web, "Blocked", "", host("a", "Available", "Aside"), host("b", "Available", "Before")),
			"Blocked [] picket go on; Aside [a] picket describe ds/web -n shop",
		},
		{
			"the pod beside the old one", clitest.WhyOf(web, "Progressing", "", host("a", "Updating", "SurgePodFails")),
			"SurgePodFails [a] picket events --types Warning -n shop",
		},
		{"paused", clitest.WhyOf(web, "Paused", "", host("a", "Available", "Paused")), ""},
		{"nobody was asked", nil, "NotAvailable [] picket why ds/web -n shop"},
	} {
		s := statusOf(nil, web, tt.why)
		var got []string
		for _, p := range s.Problems {
			got = append(got, fmt.Sprintf("%s %v %s", p.Reason, p.Hosts, p.Command))
		}
		if strings.Join(got, "; ") != tt.want || s.OK != (tt.want == "") {
			t.Errorf("%s:\n got %v %q\nwant %q", tt.name, s.OK, got, tt.want)
		}
	}
}

func TestStatusOfAFleetInTrouble(t *testing.T) {
	cordoned := clitest.NodeOf("host-02", corev1.ConditionTrue, "PicketReady", "", corev1.NodeDiskPressure)
	cordoned.Spec.Unschedulable = true
	nodes := []corev1.Node{
		clitest.NodeOf("host-01", corev1.ConditionTrue, "PicketReady", ""), cordoned,
		clitest.NodeOf("host-03", corev1.ConditionFalse, "ContainerdUnreachable", "containerd does not answer"),
		clitest.NodeOf("host-04", corev1.ConditionUnknown, "NodeStatusUnknown", "host-04: no word from it since noon"),
		clitest.NodeOf("host-05", corev1.ConditionUnknown, "NodeStatusUnknown", "host-05: no word from it since one"),
		clitest.NodeOf("host-06", corev1.ConditionFalse, "NodeDeleted", "this host was deleted"),
	}
	s := statusOf(nodes, clitest.SetOf("default", "hello", 5, 5, 5, "RolloutComplete"), nil)
	var out strings.Builder
	if err := printStatus(s, &out); err != nil {
		t.Fatal(err)
	}
	const want = `HOSTS   READY   NOT READY   UNREACHABLE   PRESSURE   CORDONED
6       2       2           2             1          1

NAMESPACE   DAEMONSET   DESIRED   UP-TO-DATE   AVAILABLE   ROLLOUT
default     hello       5         5            5           Complete

The fleet is not protected. To try every update on one host first, run: picket protect

Problems and suggested commands:
host-02: the disk that holds dataDir or containerd's data is low on space or inodes (DiskPressure)
    df -h; df -i  # on host-02
host-03: containerd does not answer
    systemctl status containerd  # on host-03; then start or restart containerd
host-04, host-05 (details for host-04): no word from it since noon
    picket status  # on host-04; if the host is permanently gone, run: picket delete node host-04
host-06: this host was deleted
    picket admit host-06  # on a door, to let the host rejoin

Troubleshooting guide: ` + troubleshootingURL + "\n"
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
}

// Of files that cannot be read each is told of, with the hosts where it is; the host is not short of anything.
func TestStatusOfInvalidManifests(t *testing.T) {
	var nodes []corev1.Node
	for i, wrong := range []string{"a.yaml:3: no", "b.yaml:7: no", "a.yaml:3: no"} {
		n := clitest.NodeOf(fmt.Sprintf("host-%02d", i+1), corev1.ConditionTrue, "PicketReady", "", manifest.ConditionInvalid)
		n.Status.Conditions[0].Message = wrong
		nodes = append(nodes, n)
	}
	s := report.Build(report.Input{Nodes: nodes})
	var out strings.Builder
	if err := printStatus(s, &out); err != nil {
		t.Fatal(err)
	}
	const want = `HOSTS   READY   NOT READY   UNREACHABLE   PRESSURE   CORDONED
3       3       0           0             0          0

Problems and suggested commands:
host-01, host-03 (details for host-01): a.yaml:3: no
    picket describe node host-01
host-02: b.yaml:7: no
    picket describe node host-02

Troubleshooting guide: ` + troubleshootingURL + "\n"
	if out.String() != want || s.OK {
		t.Errorf("ok is %v\n%s\nwant\n%s", s.OK, out.String(), want)
	}
}

// The last pod becomes available between the two requests for a daemon set: its line is that of one moment.
func TestStatusIsOfOneMoment(t *testing.T) {
	before, after := clitest.SetOf("default", "web", 3, 3, 2, "WaitingForAvailability"), clitest.SetOf("default", "web", 3, 3, 3, "RolloutComplete")
	s := statusOf(nil, before, clitest.WhyOf(after, reasons.Complete, "complete"))
	if got := fmt.Sprintf("%v %+v", s.OK, s.DaemonSets); got != "true [{Namespace:default Name:web Desired:3 Updated:3 Available:3 Rollout:Complete HostsAway: Progress: Message: Command:}]" {
		t.Errorf("%s", got)
	}
}

// What has just begun is told from what stays wrong; of several hosts the one that has had it longest counts.
func TestStatusTellsHowLong(t *testing.T) {
	now := time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC)
	for _, c := range []struct {
		since []time.Duration
		want  string
	}{{nil, ""}, {[]time.Duration{5 * time.Second}, ", just now"}, {[]time.Duration{time.Minute, 26 * time.Hour, time.Second}, ", for 26h"}} {
		nodes := []corev1.Node{clitest.NodeOf("other", corev1.ConditionFalse, "Other", "")}
		for i, ago := range c.since {
			n := clitest.NodeOf(fmt.Sprint("host-", i), corev1.ConditionFalse, "NotReady", "")
			n.Status.Conditions[0].LastTransitionTime.Time = now.Add(-ago)
			nodes = append(nodes, n)
		}
		s := report.Build(report.Input{Nodes: nodes})
		if got := formatAge(s.Problems[len(s.Problems)-1], now); got != c.want {
			t.Errorf("%v: %q, want %q", c.since, got, c.want)
		}
	}
}

// Several releases side by side are told of, with what keeps the fleet from using the newest one's formats.
func TestStatusOfSeveralReleases(t *testing.T) {
	at := metav1.NewTime(time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC))
	old, newer := fleetlevel.Host{Name: "host-01", Release: "v0.1.0"}, fleetlevel.Host{Name: "host-02", Release: "v0.2.0", Level: 1}
	for _, c := range []struct {
		hosts    []fleetlevel.Host
		raisedAt *metav1.Time
		want     string
	}{
		{[]fleetlevel.Host{old}, nil, ""},
		{[]fleetlevel.Host{newer}, &at, "Upgrade pending: new features turn on at 2027-01-02T03:04:05Z. Until then you can still downgrade by one release. " +
			"To finish now, run: picket finish-upgrade\n\n"},
		{[]fleetlevel.Host{newer}, nil, "Upgrade pending: new features are off, and you can still downgrade by one release. To turn them on, run: picket finish-upgrade\n\n"},
		{
			[]fleetlevel.Host{old, newer},
			nil,
			"The hosts run different releases of picketd:\n    v0.1.0 on host-01\n    v0.2.0 on host-02\n" +
				"Upgrade pending: new features stay off until you upgrade picketd on host-01.\n\n",
		},
	} {
		formats := fleetlevel.Sum(0, c.hosts)
		formats.RaisedAt = c.raisedAt
		s := report.Build(report.Input{Level: &formats})
		var out strings.Builder
		printFormats(s.Formats, &out)
		if out.String() != c.want {
			t.Errorf("got\n%s\nwant\n%s", out.String(), c.want)
		}
	}
}

// A host whose report has not arrived is neither called outdated nor counted as a different release.
func TestStatusOfAnUnreportedRelease(t *testing.T) {
	for level, want := range map[uint]string{
		fleetlevel.Known: "",
		6:                "Upgrade pending: new features are off, and picketd on host-02 has not reported its release yet.\n\n",
	} {
		formats := fleetlevel.Sum(level, []fleetlevel.Host{{Name: "host-01", Release: "v0.3.0", Level: fleetlevel.Known}, {Name: "host-02"}})
		formats.Unreported = []string{"host-02"}
		var out strings.Builder
		printFormats(&formats, &out)
		if out.String() != want {
			t.Errorf("at level %d: got %q, want %q", level, out.String(), want)
		}
	}
}

// A fleet of 5,000 hosts in the worst of states fits on a screen; as data nothing is left out.
func TestStatusIsBounded(t *testing.T) {
	const hosts = 5000
	var nodes []corev1.Node
	var words []whyinfo.Host
	for i := range hosts {
		name := fmt.Sprintf("host-%04d", i)
		nodes = append(nodes, clitest.NodeOf(name, corev1.ConditionFalse, "ContainerdUnreachable", "containerd does not answer"))
		words = append(words, whyinfo.Host{Host: name, Placed: true, Pod: "web-" + name, State: reasons.NotReady, Reason: fmt.Sprintf("Reason%d", i%40)})
	}
	web := clitest.SetOf("default", "web", hosts, hosts, 0, "WaitingForAvailability")
	s := statusOf(nodes, web, clitest.WhyOf(web, reasons.Progressing, "", words...))
	var out strings.Builder
	if err := printStatus(s, &out); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) > 42 || lines[len(lines)-3] != "26 more problems are not shown. To list all, run: picket status -o yaml" {
		t.Errorf("%d lines, the last are %q", len(lines), lines[len(lines)-3:])
	}
	if long := slices.MaxFunc(lines, func(a, b string) int { return len(a) - len(b) }); len(long) > 200 {
		t.Errorf("a line has %d characters: %s", len(long), long)
	}
	if len(s.Problems) != 41 || len(s.Problems[0].Hosts) != hosts {
		t.Errorf("%d problems, the first on %d hosts", len(s.Problems), len(s.Problems[0].Hosts))
	}
}

// An image that the fleet would lose with one host is named with the command that brings it to the others, and is no trouble yet.
func TestStatusOfAnImageAtRisk(t *testing.T) {
	web, single := clitest.SetOf("default", "web", 3, 1, 3, "RolloutPaused"), clitest.SetOf("default", "single", 1, 1, 1, "RolloutComplete")
	web.Spec.Template.Spec.NodeSelector = map[string]string{"disktype": "ssd"}
	nodes := slices.Repeat([]corev1.Node{clitest.NodeOf("host", corev1.ConditionTrue, "PicketReady", "")}, 4)
	for i := 1; i < len(nodes); i++ {
		nodes[i].Labels = web.Spec.Template.Spec.NodeSelector
	}
	list := []whyinfo.FleetImage{
		{Reference: "app:2", Digest: "sha256:2", DaemonSets: []string{"default/web"}, Running: []string{"host-01"}, Registry: "connection refused"},
		{Reference: "app:3", Digest: "sha256:3", DaemonSets: []string{"default/single"}, Running: []string{"host-02"}, Registry: "connection refused"},
	}
	in := report.Input{Nodes: nodes, DaemonSets: []report.DaemonSet{{DaemonSet: single}, {DaemonSet: web}}, ImagesAtRisk: list}
	s := report.Build(in)
	var out strings.Builder
	printImages(s.Images, &out)
	const want = "default/web needs the image app:2@sha256:2 on more hosts: only host-01 has this image, and it cannot be pulled from a registry: connection refused\n" +
		"    picket image pull app:2@sha256:2 --hosts=disktype=ssd\n\n"
	if out.String() != want || !s.OK {
		t.Errorf("ok is %v\n%s\nwant\n%s", s.OK, out.String(), want)
	}
	in.Nodes = append(nodes, nodes[1]) // a taint keeps the fourth one out
	if command := report.Build(in).Images[0].Command; command != "picket image pull app:2@sha256:2 --hosts=SELECTOR" {
		t.Error(command)
	}
}

func TestAHealthyUpdateIsProgress(t *testing.T) {
	ds := clitest.SetOf("default", "web", 3, 1, 3, "Updating")
	s := statusOf(nil, ds, clitest.WhyOf(ds, reasons.Progressing, "wave 1 soaks"))
	var out strings.Builder
	printStatus(s, &out)
	if s.OK || !strings.Contains(out.String(), "In progress:\ndefault/web: wave 1 soaks\n") || strings.Contains(out.String(), "Problems") {
		t.Errorf("ok is %v:\n%s", s.OK, out.String())
	}
}
