package workload

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// withRaisedFleet runs web on a fleet at the newest level. Each host has the label "tenth", from 0 to 9 in the order of the names.
func withRaisedFleet(t *testing.T, size int, test func(t *testing.T, f *agenttest.LargeFleet)) {
	longtest.SkipUnlessEnabled(t)
	t.Helper()
	agenttest.WithFleet(t, 0, func(t *testing.T, fleet *agenttest.Fleet) {
		f := &agenttest.LargeFleet{Fleet: fleet, Size: size}
		for i := range size {
			h := f.Prepare(fmt.Sprintf("host-%02d", i+1), i < 3)
			h.Config.Node.Labels["tenth"], h.LeastWork = fmt.Sprint(10*i/size), time.Duration(size)*time.Microsecond
			f.Hosts = append(f.Hosts, h)
		}
		f.Start(f.Hosts)
		f.Within(5*time.Minute, "all hosts are ready", f.AllReady)
		time.Sleep(time.Minute)
		f.RunWeb(int32(size))
		time.Sleep(time.Minute)
		test(t, f)
	})
}

// statusesDuring returns how many statuses the hosts publish on average while do runs. Hosts that join meanwhile do not count.
func statusesDuring(f *agenttest.LargeFleet, do func()) float64 {
	hosts := f.Hosts
	published := func() (sum uint64) {
		for _, h := range hosts {
			st, _ := h.Loop.Fleet.Statuses.Get(h.Config.Node.Name, agenttest.Web.String())
			sum += st.Sequence
		}
		return sum
	}
	before := published()
	do()
	return float64(published()-before) / float64(len(hosts))
}

// Every host receives every status, so the number of statuses determines the cost of an update.
func TestCostOfAnUpdate(t *testing.T) {
	const tenWaves = `picket.io/waves: "tenth=0; tenth=1; tenth=2; tenth=3; tenth=4; tenth=5; tenth=6; tenth=7; tenth=8"`
	withRaisedFleet(t, agenttest.FleetSize(t, 10), func(t *testing.T, f *agenttest.LargeFleet) {
		for i, c := range []struct {
			what, maxUnavailable, annotations string
			statuses                          float64
		}{
			{"a tenth at a time", "10%", "", 5},
			{"one at a time", "1", "", 5},
			{"ten waves", "10%", tenWaves, 5 + 2*10}, // each host acknowledges two stages per wave
		} {
			image := fmt.Sprint("busybox:", i+2)
			var sent float64
			statuses := statusesDuring(f, func() {
				sent = f.Step(c.what, func() {
					f.Hosts[1].Apply(agenttest.WebUpdating(image, c.maxUnavailable, c.annotations))
					f.RollsOut(image)
				})
			})
			st, _ := f.Hosts[0].Loop.Fleet.Statuses.Get("host-02", agenttest.Web.String())
			size := len(st.Node) + len(st.Unit) + len(st.Body) + len(st.Signature)
			t.Logf("%s: a host publishes %.1f statuses of %d bytes, and sends %.2f kB per host of the fleet", c.what, statuses, size, sent/float64(f.Size)/1000)
			if statuses > c.statuses || size > 200 {
				t.Errorf("%s: want at most %.0f statuses of 200 bytes", c.what, c.statuses)
			}
			time.Sleep(30 * time.Second)
		}
	})
}

// A host that joins changes the view. The other hosts acknowledge that only when the update can continue.
func TestJoinDuringAPauseOrHold(t *testing.T) {
	const held = `picket.io/waves: "tenth=0", picket.io/wave-soak: "Hold"`
	withRaisedFleet(t, 8, func(t *testing.T, f *agenttest.LargeFleet) {
		join := func(name string) float64 {
			time.Sleep(30 * time.Second)
			return statusesDuring(f, func() {
				h := f.Add(name, false)
				f.Within(time.Minute, name+" runs web", func() bool { return f.AllReady() && h.Own().Available })
				time.Sleep(30 * time.Second)
			})
		}
		f.Hosts[0].Apply(agenttest.WebUpdating("busybox:2", "1", `picket.io/paused: "true"`))
		if n := join("late-1"); n > 0 {
			t.Errorf("during a pause, a join makes each host publish %.1f statuses", n)
		}
		f.Hosts[0].Apply(agenttest.WebUpdating("busybox:3", "1", held))
		if n := join("late-2"); n >= 0.5 { // only the canary
			t.Errorf("during a hold, a join makes each host publish %.1f statuses", n)
		}
		if why := f.Hosts[1].Why(); why.Rollout.State != reasons.Held {
			t.Errorf("the rollout is not held: %+v", why.Rollout)
		}
		if err := f.Hosts[0].ChangeNodeOf("late-2", func(n *corev1.Node) { n.Labels["tenth"] = "0" }); err != nil {
			t.Fatal(err)
		}
		f.Within(time.Minute, "a host that moves to the held wave is updated", func() bool { return f.Named("late-2").Runs("busybox:3") })
		if _, err := f.Hosts[0].Promote(false); err != nil {
			t.Fatal(err)
		}
		f.RollsOut("busybox:3")
	})
}

// Waiting hosts do not send whom they wait for, but every host gives the same reason as the waiting host itself.
func TestEveryHostKnowsWhomAHostWaitsFor(t *testing.T) {
	withRaisedFleet(t, 8, func(t *testing.T, f *agenttest.LargeFleet) {
		agree := func(want daemonset.Code, detail string) {
			t.Helper()
			f.Within(time.Minute, "all hosts explain that host-04 waits: "+want.String(), func() bool {
				own := f.Hosts[3].Own()
				return own.Code == want && own.Detail == detail && f.Everywhere(func(h *agenttest.FleetHost) bool {
					got := h.Why().Hosts[3]
					return got.Reason == want.String() && strings.HasPrefix(own.Reason, got.Message)
				})
			})
		}
		f.Hosts[0].Apply(strings.Replace(agenttest.WebUpdating("busybox:2", "2", ""), "spec:\n", "spec:\n  minReadySeconds: 3600\n", 1))
		agree(daemonset.CodeUpdating, "host-01 +1")
		st, _ := f.Hosts[3].Loop.Fleet.Statuses.Get("host-04", agenttest.Web.String())
		if s, err := daemonset.DecodeStatus(st.Body); err != nil || s.Code != daemonset.CodeAwaitingTurn || s.Detail != "" {
			t.Errorf("host-04 has sent %v %q: %v", s.Code, s.Detail, err)
		}
		f.Within(time.Minute, "the state of a pod in its turn is shown", func() bool { return f.Hosts[7].Why().Hosts[0].Reason == "MinReadySeconds" })
		f.Hosts[1].PowerCut()
		agree(daemonset.CodeFailed, "host-02")
	})
}
