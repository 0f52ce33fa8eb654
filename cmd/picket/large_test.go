package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/report"
)

// halfUpdated is a fleet of 5,000 hosts in the middle of an update: 300 pods crash, a rack is lost, and 200 hosts are not to run it.
func halfUpdated() *daemonset.Why {
	web := setOf("shop", "web", 4800, 2500, 4200, "WaitingForAvailability")
	why := whyOf(web, daemonset.RolloutProgressing, "2500 of 4800 pods are updated")
	for i := range 5000 {
		h := daemonset.WhyHost{Host: fmt.Sprintf("host-%04d", i), Placed: true, Pod: fmt.Sprintf("web-%04d", i), Revision: 2, RevisionHash: "5d4f", Current: true, State: daemonset.HostAvailable}
		switch {
		case i < 300:
			h.State, h.Reason, h.Message = daemonset.HostNotReady, "CrashLoopBackOff", "pod "+h.Pod+" crashes"
		case i < 600:
			h.State, h.Message = daemonset.HostSilent, "no word from it since noon"
		case i >= 4800:
			h = daemonset.WhyHost{Host: h.Host, State: daemonset.HostNotPlaced, By: "taint dedicated=gpu:NoSchedule is not tolerated"}
		case i >= 2800:
			h.Revision, h.RevisionHash, h.Current, h.Reason, h.Message = 1, "6b8c", false, "Before", fmt.Sprintf("waiting for host-%04d", i-1)
		}
		why.Hosts = append(why.Hosts, h)
	}
	return why
}

func TestWhyOfALargeFleet(t *testing.T) {
	var out strings.Builder
	if err := printWhy(halfUpdated(), false, time.Now(), &out); err != nil {
		t.Fatal(err)
	}
	const want = `daemonset.apps/web: 2500 of 4800 pods are updated
To continue, run: picket go on

HOSTS   SHOULD-RUN   REVISION   STATE         SINCE    NAMES                                           WHY
300     yes          2          NotReady      <none>   host-0000, host-0001, host-0002 and 297 more    pod web-0000 crashes
2200    yes          2          Available     <none>   host-0600, host-0601, host-0602 and 2197 more   <none>
2000    yes          1 (old)    Available     <none>   host-2800, host-2801, host-2802 and 1997 more   waiting for host-2799
300     yes          2          Unreachable   <none>   host-0300, host-0301, host-0302 and 297 more    no word from it since noon
200     no           <none>     NotPlaced     <none>   host-4800, host-4801, host-4802 and 197 more    taint dedicated=gpu:NoSchedule is not tolerated

To list every host, run: picket why ds/web -n shop -o wide
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
	out.Reset()
	if err := printWhy(halfUpdated(), true, time.Now(), &out); err != nil || strings.Count(out.String(), "\n") != 5004 {
		t.Errorf("%d lines for 5000 hosts (%v)", strings.Count(out.String(), "\n"), err)
	}
}

func TestProgressOfALargeFleet(t *testing.T) {
	var out strings.Builder
	p := progressPrinter{out: &out, printed: map[string]string{}}
	why := halfUpdated()
	for i := range 300 {
		why.Hosts[i].State, why.Hosts[i].Reason = daemonset.HostAvailable, ""
	}
	p.printChanges(why)
	for i := range 300 {
		why.Hosts[i].State, why.Hosts[i].Reason = daemonset.HostNotReady, "CrashLoopBackOff"
	}
	for i := range 40 {
		why.Hosts[2800+i].Current = true
	}
	p.printChanges(why)
	const want = `web is up to date on 2500 of 4800 hosts
host-0000, host-0001, host-0002 and 297 more: pod web-0000 crashes
host-2800, host-2801, host-2802 and 37 more: 40 new pods available, 2240 of 4800
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
}

// With many daemon sets the status has those that are not complete.
func TestStatusOfManyDaemonSets(t *testing.T) {
	in := report.Input{Nodes: []corev1.Node{nodeOf("host-01", corev1.ConditionTrue, "PicketReady", "")}}
	for i := range 100 {
		in.DaemonSets = append(in.DaemonSets, report.DaemonSet{DaemonSet: setOf("default", fmt.Sprintf("agent-%02d", i), 1, 1, 1, "RolloutComplete")})
	}
	web := setOf("shop", "web", 1, 0, 1, "")
	in.DaemonSets = append(in.DaemonSets, report.DaemonSet{DaemonSet: web, Why: whyOf(web, daemonset.RolloutPaused, "paused")})
	s := report.Build(in)
	var out strings.Builder
	if err := printStatus(s, &out); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(out.String(), "\n")
	if len(lines) > 30 || !strings.HasPrefix(lines[4], "shop ") || !strings.Contains(out.String(), "\n81 more DaemonSets are not shown. To list all, run: picket get ds -A\n") {
		t.Errorf("it says\n%s", out.String())
	}
}
