package agent

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// withRaisedFleet runs web on a fleet at the newest level. Each host has the label "tenth", from 0 to 9 in the order of the names.
func withRaisedFleet(t *testing.T, size int, test func(t *testing.T, f *largeFleet)) {
	longtest.SkipUnlessEnabled(t)
	t.Helper()
	withFleet(t, 0, func(t *testing.T, fleet *testFleet) {
		f := &largeFleet{testFleet: fleet, size: size}
		for i := range size {
			h := f.prepare(fmt.Sprintf("host-%02d", i+1), i < 3)
			h.cfg.Node.Labels["tenth"], h.leastWork = fmt.Sprint(10*i/size), time.Duration(size)*time.Microsecond
			f.hosts = append(f.hosts, h)
		}
		f.start(f.hosts)
		f.within(5*time.Minute, "all hosts are ready", f.allReady)
		time.Sleep(time.Minute)
		if _, err := f.hosts[0].raiseLevel(); err != nil {
			t.Fatal(err)
		}
		f.runWeb(int32(size))
		time.Sleep(time.Minute)
		test(t, f)
	})
}

// statusesDuring returns how many statuses the hosts publish on average while do runs. Hosts that join meanwhile do not count.
func (f *largeFleet) statusesDuring(do func()) float64 {
	hosts := f.hosts
	published := func() (sum uint64) {
		for _, h := range hosts {
			st, _ := h.loop.Fleet.Statuses.Get(h.cfg.Node.Name, web.String())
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
	withRaisedFleet(t, fleetSize(t, 10), func(t *testing.T, f *largeFleet) {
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
			statuses := f.statusesDuring(func() {
				sent = f.step(c.what, func() {
					f.hosts[1].apply(webUpdating(image, c.maxUnavailable, c.annotations))
					f.rollsOut(image)
				})
			})
			st, _ := f.hosts[0].loop.Fleet.Statuses.Get("host-02", web.String())
			size := len(st.Node) + len(st.Unit) + len(st.Body) + len(st.Signature)
			t.Logf("%s: a host publishes %.1f statuses of %d bytes, and sends %.2f kB per host of the fleet", c.what, statuses, size, sent/float64(f.size)/1000)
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
	withRaisedFleet(t, 8, func(t *testing.T, f *largeFleet) {
		join := func(name string) float64 {
			time.Sleep(30 * time.Second)
			return f.statusesDuring(func() {
				h := f.add(name, false)
				f.within(time.Minute, name+" runs web", func() bool { return f.allReady() && h.own().Available })
				time.Sleep(30 * time.Second)
			})
		}
		f.hosts[0].apply(webUpdating("busybox:2", "1", `picket.io/paused: "true"`))
		if n := join("late-1"); n > 0 {
			t.Errorf("during a pause, a join makes each host publish %.1f statuses", n)
		}
		f.hosts[0].apply(webUpdating("busybox:3", "1", held))
		if n := join("late-2"); n >= 0.5 { // only the canary
			t.Errorf("during a hold, a join makes each host publish %.1f statuses", n)
		}
		if why := f.hosts[1].why(); why.Rollout.State != daemonset.RolloutHeld {
			t.Errorf("the rollout is not held: %+v", why.Rollout)
		}
		if err := f.hosts[0].changeNodeOf("late-2", func(n *corev1.Node) { n.Labels["tenth"] = "0" }); err != nil {
			t.Fatal(err)
		}
		f.within(time.Minute, "a host that moves to the held wave is updated", func() bool { return f.named("late-2").runs("busybox:3") })
		if _, err := f.hosts[0].promote(false); err != nil {
			t.Fatal(err)
		}
		f.rollsOut("busybox:3")
	})
}

func (h *fleetHost) why() *daemonset.Why {
	h.t.Helper()
	why, err := (&backend{loop: h.loop}).Why(h.t.Context(), web)
	if err != nil {
		h.t.Fatal(err)
	}
	return why
}

// Waiting hosts do not send whom they wait for, but every host gives the same reason as the waiting host itself.
func TestEveryHostKnowsWhomAHostWaitsFor(t *testing.T) {
	withRaisedFleet(t, 8, func(t *testing.T, f *largeFleet) {
		agree := func(want daemonset.Code, detail string) {
			t.Helper()
			f.within(time.Minute, "all hosts explain that host-04 waits: "+want.String(), func() bool {
				own := f.hosts[3].own()
				return own.Code == want && own.Detail == detail && f.everywhere(func(h *fleetHost) bool {
					got := h.why().Hosts[3]
					return got.Reason == want.String() && strings.HasPrefix(own.Reason, got.Message)
				})
			})
		}
		f.hosts[0].apply(strings.Replace(webUpdating("busybox:2", "2", ""), "spec:\n", "spec:\n  minReadySeconds: 3600\n", 1))
		agree(daemonset.CodeUpdating, "host-01 +1")
		st, _ := f.hosts[3].loop.Fleet.Statuses.Get("host-04", web.String())
		if s, err := daemonset.DecodeStatus(st.Body); err != nil || s.Code != daemonset.CodeAwaitingTurn || s.Detail != "" {
			t.Errorf("host-04 has sent %v %q: %v", s.Code, s.Detail, err)
		}
		f.within(time.Minute, "the state of a pod in its turn is shown", func() bool { return f.hosts[7].why().Hosts[0].Reason == "MinReadySeconds" })
		f.hosts[1].powerCut()
		agree(daemonset.CodeFailed, "host-02")
	})
}
