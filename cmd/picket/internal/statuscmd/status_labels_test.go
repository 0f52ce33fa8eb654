package statuscmd

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/cmd/picket/internal/clitest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// relabeledHosts returns n available hosts, of which the first have changed labels. Every second host has an override.
func relabeledHosts(n, changed int) []whyinfo.Host {
	hosts := make([]whyinfo.Host, n)
	for i := range hosts {
		hosts[i] = whyinfo.Host{
			Host: fmt.Sprint("h", i), Pod: fmt.Sprint("p", i), Placed: true, Current: true, State: reasons.Available, LabelsChanged: i < changed,
		}
		if i%2 == 0 {
			hosts[i].Override, hosts[i].OverrideName = 1, "role=db"
		}
	}
	return hosts
}

func TestStatusOfChangedLabels(t *testing.T) {
	for _, c := range []struct {
		changed  int
		strategy appsv1.DaemonSetUpdateStrategyType
		want     string
	}{
		{1, "", "ops/web: the pod on h0 was created for other node labels, and keeps its settings until you replace it\n    picket delete pod p0 -n ops\n"},
		{2, "", "\n    picket delete pod p0 p1 -n ops  # "},
		{6, "", "\n    picket rollout restart ds/web -n ops  # "},
		{6, appsv1.OnDeleteDaemonSetStrategyType, "\n    picket delete pod p0 p1 p2 p3 p4 -n ops  # "},
	} {
		ds := clitest.SetOf("ops", "web", 9, 9, 9, "RolloutComplete")
		ds.Spec.UpdateStrategy.Type = c.strategy
		hosts := relabeledHosts(9, c.changed)
		hosts[8].LabelsChanged, hosts[8].State = true, reasons.Terminating
		s, out := statusOf(nil, ds, clitest.WhyOf(ds, reasons.Complete, "", hosts...)), &strings.Builder{}
		if err := printStatus(s, out); err != nil || !s.OK || len(s.LabelsChanged[0].Pods) != c.changed || !strings.Contains(out.String(), c.want) {
			t.Errorf("%d changed: %v, want %q in\n%s", c.changed, err, c.want, out)
		}
	}
}

func TestWhyShowsOverrides(t *testing.T) {
	for n, lines := range map[int][]string{
		3:                    {"REVISION OVERRIDE STATE", "p0 <none> 1 (role=db), labels changed Available", "p1 <none> none Available", "p2 <none> 1 (role=db) Available"},
		report.ManyHosts + 1: {"REVISION OVERRIDE STATE", "40 yes <none> none, 1 Available", "1 yes <none> 1 (role=db), labels changed Available"},
	} {
		out := &strings.Builder{}
		if err := printWhy(&whyinfo.Why{Hosts: relabeledHosts(n, 1)}, false, time.Now(), out); err != nil {
			t.Fatal(err)
		}
		for _, want := range lines {
			if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
				t.Errorf("want %q in\n%s", want, out)
			}
		}
	}
}
