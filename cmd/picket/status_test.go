package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/report"
)

// nodeOf is a host's Node with its condition Ready, and others that are true.
func nodeOf(name string, ready corev1.ConditionStatus, reason, message string, others ...corev1.NodeConditionType) corev1.Node {
	n := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
	for _, kind := range others {
		n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: kind, Status: corev1.ConditionTrue, Message: "it runs short"})
	}
	n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: corev1.NodeReady, Status: ready, Reason: reason, Message: message})
	return n
}

func setOf(namespace, name string, desired, updated, available int32, progress string) *appsv1.DaemonSet {
	ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}
	ds.Status.DesiredNumberScheduled, ds.Status.UpdatedNumberScheduled, ds.Status.NumberAvailable = desired, updated, available
	ds.Status.Conditions = []appsv1.DaemonSetCondition{
		{Type: daemonset.ConditionAvailable, Message: fmt.Sprintf("%d of %d pods are available", available, desired)},
		{Type: daemonset.ConditionProgressing, Reason: progress},
	}
	return ds
}

func whyOf(ds *appsv1.DaemonSet, state, message string, hosts ...daemonset.WhyHost) *daemonset.Why {
	return &daemonset.Why{ObjectMeta: ds.ObjectMeta, Hosts: hosts, Rollout: daemonset.WhyRollout{
		State: state, Message: message, Command: "picket go on",
		Desired: ds.Status.DesiredNumberScheduled, Updated: ds.Status.UpdatedNumberScheduled, Available: ds.Status.NumberAvailable,
	}}
}

// statusOf returns the health report of a fleet with one daemon set.
func statusOf(nodes []corev1.Node, ds *appsv1.DaemonSet, why *daemonset.Why) *report.Status {
	return report.Build(report.Input{Nodes: nodes, DaemonSets: []report.DaemonSet{{DaemonSet: ds, Why: why}}})
}

// What counts as wrong, and in which words it is told.
func TestStatusProblems(t *testing.T) {
	host := func(name, state, reason string) daemonset.WhyHost {
		h := daemonset.WhyHost{Host: name, Placed: true, State: state, Reason: reason, Message: "because of " + reason}
		if state != daemonset.HostNoPod {
			h.Pod = "web-" + name
		}
		return h
	}
	web := setOf("shop", "web", 3, 3, 2, "WaitingForAvailability")
	for _, tt := range []struct {
		name string
		why  *daemonset.Why
		want string // daemon set, reason, hosts and command of each problem
	}{
		{"a crash", whyOf(web, "Progressing", "", host("a", "Available", ""), host("b", "NotReady", "CrashLoopBackOff")), "CrashLoopBackOff [b] picket logs web-b -n shop --previous"},
		{
			"one image", whyOf(web, "Progressing", "", host("a", "NotReady", "ErrImagePull"), host("b", "NotReady", "ImagePullBackOff")),
			"ImagePullBackOff [a b] picket describe pod web-a -n shop",
		},
		{"no pod", whyOf(web, "Progressing", "", host("a", "NoPod", "OthersHere")), "OthersHere [a] picket describe ds/web -n shop"},
		{"not to be there", whyOf(web, "Complete", "", daemonset.WhyHost{Host: "a", State: "NoPod", Guess: true}), ""},
		{"an update goes on", whyOf(web, "Progressing", "a is updating", host("a", "Updating", "Replacing"), host("b", "Available", "Before")), "Progressing [] picket go on"},
		{"a silent host is told of by itself", whyOf(web, "Progressing", "", host("a", "Silent", "")), ""},
		{
			"blocked, and why", whyOf(web, "Blocked", "", host("a", "Available", "Aside"), host("b", "Available", "Before")),
			"Blocked [] picket go on; Aside [a] picket describe ds/web -n shop",
		},
		{
			"the pod beside the old one", whyOf(web, "Progressing", "", host("a", "Updating", "SurgePodFails")),
			"SurgePodFails [a] picket events --types Warning -n shop",
		},
		{"paused", whyOf(web, "Paused", "", host("a", "Available", "Paused")), ""},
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
	cordoned := nodeOf("host-02", corev1.ConditionTrue, "PicketReady", "", corev1.NodeDiskPressure)
	cordoned.Spec.Unschedulable = true
	nodes := []corev1.Node{
		nodeOf("host-01", corev1.ConditionTrue, "PicketReady", ""), cordoned,
		nodeOf("host-03", corev1.ConditionFalse, "ContainerdUnreachable", "containerd does not answer"),
		nodeOf("host-04", corev1.ConditionUnknown, "NodeStatusUnknown", "host-04: no word from it since noon"),
		nodeOf("host-05", corev1.ConditionUnknown, "NodeStatusUnknown", "host-05: no word from it since one"),
		nodeOf("host-06", corev1.ConditionFalse, "NodeDeleted", "this host was deleted"),
	}
	s := statusOf(nodes, setOf("default", "hello", 5, 5, 5, "RolloutComplete"), nil)
	var out strings.Builder
	if err := printStatus(s, &out); err != nil {
		t.Fatal(err)
	}
	const want = `HOSTS   READY   NOT READY   UNREACHABLE   PRESSURE   CORDONED
6       2       2           2             1          1

NAMESPACE   DAEMONSET   DESIRED   UP-TO-DATE   AVAILABLE   ROLLOUT
default     hello       5         5            5           Complete

Problems and suggested commands:
host-02: it runs short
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
		n := nodeOf(fmt.Sprintf("host-%02d", i+1), corev1.ConditionTrue, "PicketReady", "", manifest.ConditionInvalid)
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
	before, after := setOf("default", "web", 3, 3, 2, "WaitingForAvailability"), setOf("default", "web", 3, 3, 3, "RolloutComplete")
	s := statusOf(nil, before, whyOf(after, daemonset.RolloutComplete, "complete"))
	if got := fmt.Sprintf("%v %+v", s.OK, s.DaemonSets); got != "true [{Namespace:default Name:web Desired:3 Updated:3 Available:3 Rollout:Complete Message: Command:}]" {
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
		nodes := []corev1.Node{nodeOf("other", corev1.ConditionFalse, "Other", "")}
		for i, ago := range c.since {
			n := nodeOf(fmt.Sprint("host-", i), corev1.ConditionFalse, "NotReady", "")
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
	const warning = "Warning: every host stores all Secrets unencrypted on its disk, and certificates cannot be revoked. " +
		"To fix this, upgrade picketd on all hosts, then run: picket finish-upgrade\n"
	for _, c := range []struct {
		hosts    []fleetlevel.Host
		raisedAt *metav1.Time
		want     string
	}{
		{[]fleetlevel.Host{old}, nil, ""},
		{[]fleetlevel.Host{newer}, &at, "Upgrade pending: new features turn on at 2027-01-02T03:04:05Z. Until then you can still downgrade. " +
			"To finish now, run: picket finish-upgrade\n" + warning + "\n"},
		{[]fleetlevel.Host{newer}, nil, "Upgrade pending: new features are off, and you can still downgrade. To turn them on, run: picket finish-upgrade\n" + warning + "\n"},
		{
			[]fleetlevel.Host{old, newer},
			nil,
			"The hosts run different releases of picketd:\n    v0.1.0 on host-01\n    v0.2.0 on host-02\n" +
				"Upgrade pending: new features stay off until you upgrade picketd on host-01.\n" + warning + "\n",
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
	var words []daemonset.WhyHost
	for i := range hosts {
		name := fmt.Sprintf("host-%04d", i)
		nodes = append(nodes, nodeOf(name, corev1.ConditionFalse, "ContainerdUnreachable", "containerd does not answer"))
		words = append(words, daemonset.WhyHost{Host: name, Placed: true, Pod: "web-" + name, State: daemonset.HostNotReady, Reason: fmt.Sprintf("Reason%d", i%40)})
	}
	web := setOf("default", "web", hosts, hosts, 0, "WaitingForAvailability")
	s := statusOf(nodes, web, whyOf(web, daemonset.RolloutProgressing, "", words...))
	var out strings.Builder
	if err := printStatus(s, &out); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) > 40 || lines[len(lines)-3] != "26 more problems are not shown. To list all, run: picket status -o yaml" {
		t.Errorf("%d lines, the last are %q", len(lines), lines[len(lines)-3:])
	}
	if long := slices.MaxFunc(lines, func(a, b string) int { return len(a) - len(b) }); len(long) > 200 {
		t.Errorf("a line has %d characters: %s", len(long), long)
	}
	if len(s.Problems) != 41 || len(s.Problems[0].Hosts) != hosts {
		t.Errorf("%d problems, the first on %d hosts", len(s.Problems), len(s.Problems[0].Hosts))
	}
}

// What is wrong with a pod is told in full, though its host tells others no more than a word.
func TestTroubleOfAnotherHostsPodInFull(t *testing.T) {
	fleet := apitest.StartFleet(t, []pki.Host{{Node: "host-01", Door: true}, {Node: "host-02", Door: true}})
	host, other := serve(fleet.Host("host-01")), serve(fleet.Host("host-02"))
	for message, h := range map[string]*apitest.Host{"": host, "docker.io/library/nope: not found": other} {
		pod := runningPod("nope-x", "host-02")
		pod.Status.Phase = corev1.PodPending
		pod.Status.ContainerStatuses[0].Ready = false
		pod.Status.ContainerStatuses[0].State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ErrImagePull", Message: message}}
		h.Cache.Set(apitest.Pods, pod)
	}
	nope := setOf("default", "nope", 1, 1, 0, "WaitingForAvailability")
	host.Cache.Set(apitest.DaemonSets, nope)
	host.Backend.OnWhy = func(types.NamespacedName) (*daemonset.Why, error) {
		return whyOf(nope, daemonset.RolloutProgressing, "", daemonset.WhyHost{
			Host: "host-02", Placed: true, Pod: "nope-x", State: daemonset.HostNotReady, Reason: "ErrImagePull", Message: "pod nope-x is pending: ErrImagePull",
		}), nil
	}
	for _, args := range [][]string{{"status"}, {"why", "nope"}} {
		out, _ := process(t, host, args...).Output() // status fails: something is wrong
		if !strings.Contains(string(out), "pod nope-x is pending: ErrImagePull: docker.io/library/nope: not found\n") {
			t.Errorf("%s:\n%s", args, out)
		}
	}
}

// An image that the fleet would lose with one host is named with the command that brings it to the others, and is no trouble yet.
func TestStatusOfAnImageAtRisk(t *testing.T) {
	web, single := setOf("default", "web", 3, 1, 3, "RolloutPaused"), setOf("default", "single", 1, 1, 1, "RolloutComplete")
	web.Spec.Template.Spec.NodeSelector = map[string]string{"disktype": "ssd"}
	nodes := slices.Repeat([]corev1.Node{nodeOf("host", corev1.ConditionTrue, "PicketReady", "")}, 4)
	for i := 1; i < len(nodes); i++ {
		nodes[i].Labels = web.Spec.Template.Spec.NodeSelector
	}
	list := []daemonset.FleetImage{
		{Reference: "app:2", Digest: "sha256:2", DaemonSets: []string{"default/web"}, Running: []string{"host-01"}, Registry: "connection refused"},
		{Reference: "app:1", Digest: "sha256:1", DaemonSets: []string{"default/web"}, Running: []string{"host-02"}},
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
