package statuscmd

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/cmd/picket/internal/clitest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
)

func TestWhyOfALargeFleet(t *testing.T) {
	var out strings.Builder
	if err := printWhy(clitest.HalfUpdated(), false, time.Now(), &out); err != nil {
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
	if err := printWhy(clitest.HalfUpdated(), true, time.Now(), &out); err != nil || strings.Count(out.String(), "\n") != 5004 {
		t.Errorf("%d lines for 5000 hosts (%v)", strings.Count(out.String(), "\n"), err)
	}
}

// With many daemon sets the status has those that are not complete.
func TestStatusOfManyDaemonSets(t *testing.T) {
	in := report.Input{Nodes: []corev1.Node{clitest.NodeOf("host-01", corev1.ConditionTrue, "PicketReady", "")}}
	for i := range 100 {
		in.DaemonSets = append(in.DaemonSets, report.DaemonSet{DaemonSet: clitest.SetOf("default", fmt.Sprintf("agent-%02d", i), 1, 1, 1, "RolloutComplete")})
	}
	web := clitest.SetOf("shop", "web", 1, 0, 1, "")
	in.DaemonSets = append(in.DaemonSets, report.DaemonSet{DaemonSet: web, Why: clitest.WhyOf(web, reasons.Paused, "paused")})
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
