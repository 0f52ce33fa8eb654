package host

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/testkit/longtest"
)

func TestLastHeartbeatOfAHostIsItsShutdown(t *testing.T) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		f.RunWeb(2)
		time.Sleep(time.Minute)
		began := time.Now().Truncate(time.Second)
		f.Hosts[1].PowerOff()
		time.Sleep(time.Minute)
		node, _ := f.Hosts[0].Loop.Cache.Get(nodes.Resource, "", "host-02")
		ready := statusof.Node(node.(*corev1.Node), corev1.NodeReady)
		if !ready.LastHeartbeatTime.Time.Equal(began) || !strings.Contains(ready.Message, "shut down at "+began.UTC().Format(time.RFC3339)) {
			t.Errorf("the shutdown began at %s, and the condition is %+v", began, ready)
		}
	})
}

func TestStatusOfAHostThatIsDown(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, c := range []struct {
		name string
		stop func(*agenttest.FleetHost)
		want string
	}{
		{"poweroff", (*agenttest.FleetHost).PowerOff, "the host shut down at 2000-01-01T"},
		{"poweroff, with waves", func(h *agenttest.FleetHost) {
			h.Apply(strings.Replace(agenttest.WebOf("busybox", ""), "name: web", `name: web, annotations: {picket.io/waves: "kubernetes.io/hostname=host-03"}`, 1))
			time.Sleep(time.Minute)
			h.PowerOff()
		}, "and stopped its pods"},
		{"crash", (*agenttest.FleetHost).PowerCut, "its pods may still be running"},
		{"crash after a reboot", func(h *agenttest.FleetHost) { h.PowerOff(); h.Boot(); time.Sleep(time.Minute); h.PowerCut() }, "its pods may still be running"},
	} {
		t.Run(c.name, func(t *testing.T) {
			agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
				f.RunWeb(3)
				one, three := f.Hosts[0], f.Hosts[2]
				c.stop(three)
				time.Sleep(2 * time.Minute)
				s := one.PodReport()
				if len(s.Problems) != 1 || s.Problems[0].Hosts[0] != "host-03" || !strings.Contains(s.Problems[0].Message, c.want) {
					t.Errorf("the problems are %+v, want only %q", s.Problems, c.want)
				}
				if blocked := report.ConditionOf(one.DaemonSet("web"), daemonset.ConditionBlocked); blocked.Status != corev1.ConditionFalse {
					t.Errorf("no update is pending, and the DaemonSet has %+v", blocked)
				}
				if events := one.EventsOf("NodeNotReady"); !strings.Contains(strings.Join(events, "\n"), c.want) {
					t.Errorf("the events are %q", events)
				}
				three.Boot()
				f.ExpectNoProblem(time.Minute)
			})
		})
	}
}
