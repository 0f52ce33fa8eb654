package agent

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// powerOff shuts the host down cleanly.
func (h *fleetHost) powerOff() {
	<-h.shutDown()
	h.powerCut()
}

func TestStatusOfAHostThatIsDown(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, c := range []struct {
		name string
		stop func(*fleetHost)
		want string
	}{
		{"poweroff", (*fleetHost).powerOff, "the host shut down at 2000-01-01T"},
		{"poweroff, with waves", func(h *fleetHost) {
			h.apply(strings.Replace(webOf("busybox", ""), "name: web", `name: web, annotations: {picket.io/waves: "kubernetes.io/hostname=host-03"}`, 1))
			time.Sleep(time.Minute)
			h.powerOff()
		}, "and stopped its pods"},
		{"crash", (*fleetHost).powerCut, "its pods may still be running"},
		{"crash after a reboot", func(h *fleetHost) { h.powerOff(); h.boot(); time.Sleep(time.Minute); h.powerCut() }, "its pods may still be running"},
	} {
		t.Run(c.name, func(t *testing.T) {
			withFleet(t, 3, func(t *testing.T, f *testFleet) {
				f.runWeb(3)
				one, three := f.hosts[0], f.hosts[2]
				c.stop(three)
				time.Sleep(2 * time.Minute)
				s := one.podReport()
				if len(s.Problems) != 1 || s.Problems[0].Hosts[0] != "host-03" || !strings.Contains(s.Problems[0].Message, c.want) {
					t.Errorf("the problems are %+v, want only %q", s.Problems, c.want)
				}
				if blocked := report.ConditionOf(one.daemonSet("web"), daemonset.ConditionBlocked); blocked.Status != corev1.ConditionFalse {
					t.Errorf("no update is pending, and the DaemonSet has %+v", blocked)
				}
				if events := one.eventsOf("NodeNotReady"); !strings.Contains(strings.Join(events, "\n"), c.want) {
					t.Errorf("the events are %q", events)
				}
				three.boot()
				f.expectNoProblem(time.Minute)
			})
		})
	}
}
